"""Builds the machine on which a scenario runs, inside new namespaces.

The host's files are read-only there, its network is out of reach, and the kernel ends
all processes when the scenario ends.
"""

import ctypes
import os
import struct
import subprocess
import sys
from pathlib import Path

UNSHARE = [
    *("unshare", "--map-root-user", "--net", "--mount", "--uts"),
    *("--pid", "--mount-proc", "--kill-child"),
    # As process 1, bash reaps the orphans. `exit` keeps it from calling exec.
    *("bash", "-c", '"$@"; exit', "sandbox-init"),
]
CHECKOUT = Path("/run/checkout")
HARNESS = CHECKOUT / "cli/tests/cli/docs"
BUILD_DIR = Path("/run/build")
PROGRAMS = Path("/run/programs")
STAND_INS = Path("/run/stand-ins")
STAND_IN_CALLED = Path("/run/stand-in-called")
HOME = Path("/run/home")
WORK_DIR = HOME / "zabkeeper"
# A host that has these must not lend them to a page.
HIDDEN_NAMES = (
    "group",
    "hosts",
    "passwd",
    "prometheus",
    "systemd",
    "zabkeeper",
    "zookeeper",
)

MS_BIND = 0x1000
MS_REC = 0x4000
SYS_MOUNT_SETATTR = 442
AT_FDCWD = -100
AT_RECURSIVE = 0x8000
MOUNT_ATTR_RDONLY = 1

libc = ctypes.CDLL(None, use_errno=True)


def check_errno(result: int, path: Path) -> None:
    if result != 0:
        errno = ctypes.get_errno()
        raise OSError(errno, os.strerror(errno), str(path))


def make_host_read_only() -> None:
    attributes = struct.pack("4Q", MOUNT_ATTR_RDONLY, 0, 0, 0)
    size = ctypes.c_size_t(len(attributes))
    result = libc.syscall(
        SYS_MOUNT_SETATTR, AT_FDCWD, b"/", AT_RECURSIVE, attributes, size
    )
    check_errno(result, Path("/"))


def mount_tmpfs(target: Path) -> None:
    check_errno(libc.mount(b"tmpfs", bytes(target), b"tmpfs", 0, None), target)


def bind(source: Path, target: Path) -> None:
    if source.is_dir():
        target.mkdir(parents=True)
    else:
        target.touch()
    flags = MS_BIND | MS_REC
    check_errno(libc.mount(bytes(source), bytes(target), None, flags, None), target)


def pin(path: Path) -> Path:
    """Returns a path that still leads to the file after a mount has covered it."""
    return Path(f"/proc/self/fd/{os.open(path, os.O_PATH)}")


def make_writable(directory: Path) -> None:
    """Covers the directory with links to its entries.

    An overlay would be simpler, but fails in containers, where /etc has mounts in it.
    """
    original = Path("/run/host") / str(directory).replace("/", "-")
    bind(directory, original)
    mount_tmpfs(directory)
    for entry in original.iterdir():
        if entry.name not in HIDDEN_NAMES:
            target = entry.readlink() if entry.is_symlink() else entry
            (directory / entry.name).symlink_to(target)


def mount_file_systems(checkout: Path, program: Path) -> None:
    make_host_read_only()
    sources = {
        CHECKOUT: pin(checkout),
        BUILD_DIR: pin(program.parent),
        PROGRAMS / "zabkeeper": pin(program),
    }
    # This also hides the sockets of the host's services.
    for directory in ("/run", "/tmp", "/var/tmp", "/srv"):
        mount_tmpfs(Path(directory))
    PROGRAMS.mkdir()
    for target, source in sources.items():
        bind(source, target)
    for directory in ("/etc", "/usr/local/bin", "/var/lib"):
        make_writable(Path(directory))


def create_files() -> None:
    # The namespace has a single user id, so `chown` works only if all users share it.
    users = ("root", "zabkeeper", "prometheus")
    Path("/etc/passwd").write_text("".join(f"{u}:x:0:0::{HOME}:\n" for u in users))
    Path("/etc/group").write_text("".join(f"{user}:x:0:\n" for user in users))
    Path("/etc/hosts").write_text("127.0.0.1 localhost\n")
    Path("/etc/systemd/system").mkdir(parents=True)

    (HOME / ".cargo/bin").mkdir(parents=True)
    (HOME / ".cargo/bin/zabkeeper").symlink_to(PROGRAMS / "zabkeeper")
    (PROGRAMS / "zabkeeper-sim").symlink_to(BUILD_DIR / "zabkeeper-sim")
    (WORK_DIR / "target").mkdir(parents=True)
    for profile in ("debug", "release", "dist"):
        (WORK_DIR / "target" / profile).symlink_to(PROGRAMS)
    for entry in CHECKOUT.iterdir():
        if entry.name not in ("target", ".git"):
            (WORK_DIR / entry.name).symlink_to(entry)

    STAND_INS.mkdir()
    (STAND_INS / "python3").symlink_to(Path(sys.executable).resolve())
    for name in ("apt", "cargo", "sudo", "systemctl", "useradd"):
        (STAND_INS / name).symlink_to(HARNESS / "stand_ins.py")


def enter(checkout: Path, program: Path) -> None:
    """Call this only in a process that `UNSHARE` has started."""
    if b"\0sandbox-init\0" not in Path("/proc/1/cmdline").read_bytes():
        raise SystemExit("a scenario must run in its own namespaces")
    mount_file_systems(checkout, program)
    create_files()
    os.chdir(WORK_DIR)
    system_path = "/usr/local/bin:/usr/bin:/bin:/usr/sbin:/sbin"
    os.environ.clear()
    os.environ.update(
        HOME=str(HOME),
        LANG="C.UTF-8",
        PATH=f"{STAND_INS}:{HOME}/.cargo/bin:{system_path}",
        PYTHONDONTWRITEBYTECODE="1",
        # Other tests may keep the machine busy.
        ZABKEEPER_TIMEOUT="60s",
    )
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
