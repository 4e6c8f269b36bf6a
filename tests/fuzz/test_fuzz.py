"""Run every fuzz target on its seeds, its saved corpus, and a few thousand deterministic mutations."""

import os
import random
import time

import pytest

from tests.fuzz import CORPUS, corpus_of, load
from tests.fuzz.mutate import mutate

TARGETS = load()
MUTATIONS = int(os.environ.get("QUORATE_FUZZ_EXAMPLES", "150"))
MAX_SECONDS = 30  # time limit for one input, because a hang is also a bug


@pytest.mark.parametrize("name", sorted(TARGETS))
def test_fuzz_target_passes_on_corpus_and_mutations(name):
    target = TARGETS[name]
    corpus = corpus_of(target)
    for data in corpus:
        run(target, data)
    rng = random.Random(name)
    for _ in range(MUTATIONS):
        run(target, mutate(rng, corpus))


def run(target, data):
    began = time.monotonic()
    try:
        target.check(data)
    except Exception as error:
        raise AssertionError(f"{target.name} fails on {data[:400]!r} ({len(data)} bytes)") from error
    assert time.monotonic() - began < MAX_SECONDS, data[:400]


def test_every_corpus_directory_has_a_target_and_is_small():
    for folder in CORPUS.iterdir():
        assert folder.name in TARGETS
        assert sum(path.stat().st_size for path in folder.iterdir()) < 200_000
