"""`base.comparison` against a seeded model of members whose samples are late, missing or wrong once."""

import random

import pytest

from quorate.base.comparison import ATTEMPTS_MAX, Comparison, Sample, agrees


def finish(attempts):
    comparison = Comparison()
    next(samples for samples in attempts if comparison.add(samples))
    return comparison


def noisy_attempts(rng, data, glitch):
    """Yield samples of members with this data. One member's hash is wrong in the attempt `glitch`."""
    for attempt in range(ATTEMPTS_MAX):
        samples = {}
        for member_id, content in data.items():
            index, compacted = 100 * attempt + rng.randrange(1, 4), rng.choice((0, 0, 0, 0, 1))
            covered = None if rng.random() < 0.1 else (attempt, compacted)
            wrong = attempt == glitch and member_id == 1
            samples[member_id] = Sample(index, index // 2, covered, hash((content, covered and compacted, wrong)))
        yield samples


@pytest.mark.tier("ci")
def test_only_members_with_other_data_than_a_quorum_are_outvoted():
    found = 0
    for seed in range(2000):
        rng = random.Random(seed)
        data = {member_id: rng.choice((0, 0, 0, 1, 2)) for member_id in range(1, rng.choice((3, 4, 6)))}
        comparison = finish(noisy_attempts(rng, data, rng.randrange(2 * ATTEMPTS_MAX)))
        quorum, contents = len(data) // 2 + 1, list(data.values())
        for member_id, content in data.items():
            if comparison.outvoted(member_id, data, quorum):
                found += 1
                assert any(contents.count(other) >= quorum for other in {*contents} - {content}), seed
            if agrees(comparison.samples, member_id, data, quorum):
                assert contents.count(content) >= quorum, seed
        if difference := comparison.difference(data):
            assert len({data[member_id] for member_id in difference[0]}) == 2, seed
    assert found > 100


@pytest.mark.parametrize(
    ("odd", "evidence"),
    [
        (Sample(9, 6, (6, 0), 2), "hashes"),
        (Sample(9, 7, (6, 0), 1), "index"),
        (Sample(12, 8, (6, 0), 1, ahead=True), "not committed"),
    ],
)
def test_difference_is_found_in_the_second_attempt(odd, evidence):
    samples = {1: odd, 2: Sample(9, 6, (6, 0), 1), 3: Sample(9, 6, (6, 0), 1)}
    comparison = Comparison()
    assert not comparison.add(samples)
    assert comparison.add(samples)
    assert evidence in comparison.outvoted(1, [1, 2, 3], 2)
    assert not comparison.outvoted(1, [1, 2], 2), "a member that is not a voter completes no quorum"
