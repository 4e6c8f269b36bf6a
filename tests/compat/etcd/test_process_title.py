"""Tools that look for etcd's process find a member, and none of its child processes."""

import subprocess
import sys
from contextlib import closing
from pathlib import Path

import psutil
import pytest

from quorate.cli.etcd import process_title
from tests.support.oracle import Member, run, upstream_binary
from tests.support.waiting import until

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="needs Linux's /proc")

SCRIPT = str(Path(sys.executable).with_name("etcd"))
PROGRAM = """
from quorate.cli.etcd.process_title import drop_interpreter
drop_interpreter()
print([open(f"/proc/self/{name}", "rb").read().rstrip(b"\\0\\n") for name in ("comm", "cmdline")], end="")
"""


class InstalledMember(Member):
    def command_line(self) -> list[str]:
        program = SCRIPT if self.kind == "quorate" else upstream_binary("etcd")
        return [program, *(word for word in super().command_line() if word.startswith("--"))]


@pytest.mark.tier("ci")
@pytest.mark.process
@pytest.mark.parametrize("kind", ["quorate", pytest.param("upstream", marks=pytest.mark.tier("ci"))])
def test_only_the_member_is_found_and_its_arguments_and_environment_are_readable(kind: str, tmp_path: Path) -> None:
    with closing(InstalledMember(kind)) as member:
        member.launcher = ["env"]  # not the fork server
        member.env = {"ETCD_BACKUP_URL": str(tmp_path), "ETCD_LISTEN_CONSOLE_URL": "http://127.0.0.1:0"}
        process = psutil.Process(member.start().process.pid)
        until(lambda: kind == "upstream" or sum("-m" in each.cmdline() for each in process.children()) == 2)
        family = {str(each.pid) for each in (process, *process.children(recursive=True))}
        for command in ("pidof etcd", "pidof -x etcd", "pgrep -x etcd", "ps -C etcd -o pid="):
            assert family.intersection(run(*command.split()).stdout.split()) == {str(process.pid)}, command
        assert list(filter(None, process.cmdline())) == member.command_line()  # k0s and kube-bench test the first word
        assert process.environ().items() >= member.env.items()


def test_options_of_the_interpreter_are_dropped_and_unusual_arguments_are_kept(tmp_path: Path) -> None:
    (tmp_path / "etcd").write_text(PROGRAM)
    done = run(sys.executable, "-u", "./etcd", "a b", "", "\udcff", cwd=tmp_path)
    assert done.stdout == str([b"etcd", b"./etcd\0a b\0\0\xff"]), done.stderr


def test_command_line_of_a_module_stays(tmp_path: Path) -> None:
    (tmp_path / "module.py").write_text(PROGRAM)
    assert rf"{sys.executable}\x00-m\x00module'" in run(sys.executable, "-m", "module", cwd=tmp_path).stdout


def test_command_line_of_a_tool_that_runs_python_in_its_own_process_stays(tmp_path):
    script = tmp_path / "etcd"
    script.write_text(
        f"import runpy, sys; title = runpy.run_path({process_title.__file__!r})\n"
        "del sys.orig_argv[0]  # as under valgrind, the kernel's command line has more words than Python's\n"
        "title['drop_interpreter'](); print(open('/proc/self/cmdline').read())"
    )
    assert subprocess.check_output([sys.executable, "-S", script], text=True).startswith(sys.executable)
