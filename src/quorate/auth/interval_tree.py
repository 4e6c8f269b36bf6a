"""Reproduces etcd's permission check for an empty range, that is, one whose end is not greater than its key.

A transaction may contain such a range, and its permission check decides whether the whole transaction is executed. All
members must therefore agree, including upstream etcd members. In etcd the result depends on the shape of a red-black
tree, because the search does not continue past a node that begins at or after the range's end. For example, if [a, c)
and [e, g) are granted, the first is the root. ("f", "A") is then denied although f is granted, and ("b", "A") is
allowed.

    grants, in this order         tree                     search for ("f", "A")
    (b"a", b"c") (b"e", b"g")     [a, c) --> [e, g)        f is not in [a, c), and a > A: not found

This tree must match etcd's, rotation by rotation. An empty begin or end sorts after all other keys.
Source: etcd's pkg/adt/interval_tree.go (Insert, visit, Contains).
"""

from collections.abc import Iterable
from typing import Final

_LEFT: Final = 0
_RIGHT: Final = 1

_Place = tuple[bool, bytes]


def _place(key: bytes) -> _Place:
    return not key, key


class _Node:
    """An interval. `last` is the greatest end in the subtree."""

    def __init__(self, begin: _Place, end: _Place, parent: _Node | None) -> None:
        self.begin = begin
        self.end = end
        self.last = end
        self.parent = parent
        self.children: list[_Node | None] = [None, None]
        self.red = True

    def update_last(self) -> None:
        """Update `last` in this node and its ancestors."""
        node: _Node | None = self
        while node is not None:
            last = node.end
            for child in node.children:
                if child is not None and child.last > last:
                    last = child.last
            if last == node.last:
                break
            node.last = last
            node = node.parent


class IntervalTree:
    """A tree of [begin, end) intervals, inserted in the order given."""

    def __init__(self, intervals: Iterable[tuple[bytes, bytes]]) -> None:
        self._root: _Node | None = None
        for begin, end in intervals:
            self._insert(_place(begin), _place(end))

    def _insert(self, begin: _Place, end: _Place) -> None:
        parent: _Node | None = None
        side = _LEFT
        below = self._root
        while below is not None:
            parent = below
            side = _LEFT if (begin, end) < (below.begin, below.end) else _RIGHT
            below = below.children[side]
        node = _Node(begin, end, parent)
        if parent is None:
            self._root = node
        else:
            parent.children[side] = node
            parent.update_last()
        self._balance(node)

    def _balance(self, node: _Node) -> None:
        parent = node.parent
        while parent is not None and parent.red:
            above = parent.parent
            assert above is not None, "the root is black"
            side = _LEFT if parent is above.children[_LEFT] else _RIGHT
            uncle = above.children[1 - side]
            above.red = True
            if uncle is not None and uncle.red:
                uncle.red = parent.red = False
                node = above
            else:
                if node is parent.children[1 - side]:
                    self._rotate(parent, side)
                    node, parent = parent, node
                parent.red = False
                self._rotate(above, 1 - side)
            parent = node.parent
        if self._root is not None:
            self._root.red = False

    def _rotate(self, node: _Node, side: int) -> None:
        """Rotate so that `node` becomes the `side` child of its child on the other side."""
        child = node.children[1 - side]
        assert child is not None, "a rotation needs a child on that side"
        inner = child.children[side]
        node.children[1 - side] = inner
        if inner is not None:
            inner.parent = node
        node.update_last()
        above = node.parent
        child.parent = above
        if above is None:
            self._root = child
        else:
            above.children[_LEFT if node is above.children[_LEFT] else _RIGHT] = child
            above.update_last()
        node.parent = child
        child.children[side] = node
        child.update_last()

    def finds(self, key: bytes, end: bytes) -> bool:
        """Return whether etcd's search for the empty range [key, end) finds an interval that contains `key`."""
        wanted, limit = _place(key), _place(end)
        rest = [self._root]
        while rest:
            node = rest.pop()
            if node is None:
                continue
            if wanted < node.begin:
                rest.append(node.children[_LEFT])
            elif wanted < node.end:
                return True
            elif node.last > wanted and node.begin < limit:
                rest += node.children
        return False
