"""Tests the word limits that `make lint` applies to the manual."""

from pathlib import Path

from tools.structure import MANUAL_WORDS, TASK_PAGE_WORDS, word_limit_violations


def write(docs: Path, page: str, words: int) -> None:
    (docs / page).parent.mkdir(exist_ok=True)
    (docs / page).write_text("word " * words)


def test_one_word_over_the_limits_reports_the_task_page_and_the_total(tmp_path: Path) -> None:
    write(tmp_path, "reference/commands.md", MANUAL_WORDS)  # generated, so it does not count
    write(tmp_path, "concepts/long.md", MANUAL_WORDS - TASK_PAGE_WORDS)
    write(tmp_path, "recover/task.md", TASK_PAGE_WORDS)
    assert list(word_limit_violations(tmp_path)) == []

    write(tmp_path, "recover/task.md", TASK_PAGE_WORDS + 1)
    page, total = word_limit_violations(tmp_path)
    assert page.startswith(f"docs/recover/task.md has {TASK_PAGE_WORDS + 1:,} words")
    assert f"have {MANUAL_WORDS + 1:,} words" in total
