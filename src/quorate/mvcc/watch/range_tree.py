r"""An AVL tree of watched ranges and their watchers, for finding the ranges that contain a key.

Ranges are ordered by start, then by end. Each node stores the highest end in its subtree, so a search can skip subtrees
that end before the key:

               [f, k)  z
              /         \
        [b, z)  z     [m, p)  t
                            \
                           [n, t)  t

Adding or removing a watcher costs O(log n). Finding m ranges costs at most O((m + 1) log n).
"""

from quorate.mvcc.watch.watcher import FROM_KEY, Watcher


class _Node:
    """A range and its watchers, in the order in which they were added."""

    def __init__(self, watcher: Watcher) -> None:
        self.start = watcher.key
        self.end = watcher.end
        self.watchers = {watcher.serial: watcher}
        self.left: _Node | None = None
        self.right: _Node | None = None
        self.height = 1
        self.furthest = self.end  # the highest end in this subtree

    def measure(self) -> None:
        """Recompute `height` and `furthest` after the children have changed."""
        height = 0
        furthest = self.end
        if self.left is not None:
            height = self.left.height
            furthest = _further(furthest, self.left.furthest)
        if self.right is not None:
            height = max(height, self.right.height)
            furthest = _further(furthest, self.right.furthest)
        self.height = height + 1
        self.furthest = furthest


class RangeTree:
    """Watchers by range. An end is exclusive; FROM_KEY means that the range has no end."""

    def __init__(self) -> None:
        self._root: _Node | None = None

    def add(self, watcher: Watcher) -> None:
        """Add a watcher that is not in the tree."""
        self._root = _with(self._root, watcher)

    def remove(self, watcher: Watcher) -> None:
        """Remove a watcher that is in the tree."""
        self._root = _without(self._root, watcher)

    def match(self, key: bytes, found: list[Watcher]) -> None:
        """Append the watchers whose range holds the key."""
        if self._root is not None:
            _search(self._root, key, found)

    def members(self, found: list[Watcher]) -> None:
        """Append all watchers."""
        _gather(self._root, found)


def _further(one: bytes, other: bytes) -> bytes:
    """Return the higher of two ends."""
    if one == FROM_KEY or other == FROM_KEY:
        return FROM_KEY
    return max(one, other)


def _beyond(end: bytes, key: bytes) -> bool:
    return end > key or end == FROM_KEY


def _search(top: _Node, key: bytes, found: list[Watcher]) -> None:
    node: _Node | None = top
    while node is not None and _beyond(node.furthest, key):
        if node.left is not None:
            _search(node.left, key, found)
        if node.start > key:
            return
        if _beyond(node.end, key):
            found.extend(node.watchers.values())
        node = node.right


def _gather(node: _Node | None, found: list[Watcher]) -> None:
    if node is not None:
        _gather(node.left, found)
        found.extend(node.watchers.values())
        _gather(node.right, found)


# Each of these takes a subtree and returns its new root.


def _with(node: _Node | None, watcher: Watcher) -> _Node:
    if node is None:
        return _Node(watcher)
    if watcher.key == node.start and watcher.end == node.end:
        node.watchers[watcher.serial] = watcher
        return node
    if _is_left(watcher, node):
        node.left = _with(node.left, watcher)
    else:
        node.right = _with(node.right, watcher)
    return _balanced(node)


def _without(node: _Node | None, watcher: Watcher) -> _Node | None:
    assert node is not None, watcher.key
    if watcher.key == node.start and watcher.end == node.end:
        del node.watchers[watcher.serial]
        return node if node.watchers else _joined(node.left, node.right)
    if _is_left(watcher, node):
        node.left = _without(node.left, watcher)
    else:
        node.right = _without(node.right, watcher)
    return _balanced(node)


def _is_left(watcher: Watcher, node: _Node) -> bool:
    return watcher.key < node.start or (watcher.key == node.start and watcher.end < node.end)


def _joined(left: _Node | None, right: _Node | None) -> _Node | None:
    """Join two subtrees under the first node of the right one."""
    if left is None or right is None:
        return right if left is None else left
    first = right
    while first.left is not None:
        first = first.left
    first.right = _without_first(right)
    first.left = left
    return _balanced(first)


def _without_first(node: _Node) -> _Node | None:
    if node.left is None:
        return node.right
    node.left = _without_first(node.left)
    return _balanced(node)


def _balanced(node: _Node) -> _Node:
    """Rebalance a node whose subtrees differ in height by at most two."""
    left, right = node.left, node.right
    lean = _height(left) - _height(right)
    if lean > 1 and left is not None:
        if _height(left.left) < _height(left.right):
            node.left = _right_up(left)
        return _left_up(node)
    if lean < -1 and right is not None:
        if _height(right.right) < _height(right.left):
            node.right = _left_up(right)
        return _right_up(node)
    node.measure()
    return node


def _height(node: _Node | None) -> int:
    return 0 if node is None else node.height


def _left_up(node: _Node) -> _Node:
    top = node.left
    assert top is not None
    node.left = top.right
    top.right = node
    node.measure()
    top.measure()
    return top


def _right_up(node: _Node) -> _Node:
    top = node.right
    assert top is not None
    node.right = top.left
    top.left = node
    node.measure()
    top.measure()
    return top
