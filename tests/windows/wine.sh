#!/usr/bin/env bash
# Install the wheel of quorate-client for a Windows Python, and test it under Wine against a member on Linux.
#     wine.sh LINUX_PYTHON WINDOWS_PYTHON_FOLDER
# ARGS goes to pytest. The Wine prefix is temporary, so the user's own is not changed.
set -euo pipefail
cd "$(dirname "$0")/../.."
python=$1 folder=$2

command -v wine >/dev/null || { echo "Wine is missing; install the packages wine and wine64" >&2; exit 1; }
work=$(mktemp -d)
export WINEPREFIX=$work/prefix WINEDEBUG=-all WINEDLLOVERRIDES="mscoree,mshtml,winemenubuilder.exe="
trap 'wineserver -k || true; wineserver -w; rm -rf "$work"' EXIT
wineboot --init >"$work/log" 2>&1 || { cat "$work/log" >&2; exit 1; }

# Wine 8 lacks ProcessPrng, which `cryptography` imports. RtlGenRandom, exported as SystemFunction036, does the same.
library=$WINEPREFIX/drive_c/windows/system32/bcryptprimitives.dll
if [ ! -e "$library" ]; then
    printf 'LIBRARY bcryptprimitives.dll\nEXPORTS\nProcessPrng = advapi32.SystemFunction036\n' >"$work/exports.def"
    ld -m i386pep --shared --entry=0 -o "$library" "$work/exports.def"
fi

"$python" -m pip wheel -q --disable-pip-version-check --no-deps --no-build-isolation -w "$work" packaging/client
# Under Wine, Python cannot start if a standard stream is a file.
version=$(wine "$folder/python.exe" -c 'import sys; print(*sys.version_info[:2], sep=".", end="")' </dev/null 2> >(cat >&2) | cat)
echo "== Python $version for Windows, $(wine --version 2>/dev/null)"
# pip evaluates markers for Linux, so it would leave out colorama, which pytest needs on Windows.
"$python" -m pip install -q --disable-pip-version-check --no-compile --target "$work/$version" -c requirements.lock \
    --platform win_amd64 --python-version "$version" --only-binary :all: "$work"/*.whl pytest colorama
PYTHONPATH=src "$python" -m tests.windows --pytest="${ARGS:-}" \
    --python="env PYTHONPATH='Z:$work/$version' QUORATE_CHANGE_ROOT_STORE=1 wine '$folder/python.exe'" \
    "$python" -m quorate.cli.etcd </dev/null 2>&1 | cat
