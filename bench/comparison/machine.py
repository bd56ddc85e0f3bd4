"""Describes the machine and the commit, because all figures depend on them."""

import datetime
import os
import platform
import subprocess
from pathlib import Path

from ensemble import tell

from .results import Record


def describe(repository: str, data_dir: str) -> Record:
    mount = output_of("df", "--output=source,fstype", data_dir).split()
    device, filesystem = mount[-2:] if len(mount) >= 4 else ("", "unknown")
    if filesystem in ("tmpfs", "ramfs"):
        tell(f"warning: {data_dir} is in memory, where syncing is free; use --dir")
    return {
        "commit": commit(repository),
        "processor": processor(),
        "cpus": len(os.sched_getaffinity(0)),
        "memory_bytes": os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGESIZE"),
        "disk": disk(device),
        "filesystem": filesystem,
        "kernel": f"{platform.system()} {platform.release()}",
        "date": datetime.date.today().isoformat(),
    }


def commit(repository: str) -> str:
    git = ["git", "-C", repository]
    name = output_of(*git, "rev-parse", "--short=7", "HEAD") or "unknown"
    has_changes = output_of(*git, "status", "--porcelain", "--untracked-files=no")
    return f"{name} with uncommitted changes" if has_changes else name


def processor() -> str:
    fields = {}
    for line in Path("/proc/cpuinfo").read_text().splitlines():
        name, _, value = line.partition(":")
        fields[name.strip()] = value.strip()
    name = fields.get("model name", platform.machine())
    if "hypervisor" in fields.get("flags", "").split():
        # Hypervisors often omit the model's number from its name.
        family, model = fields.get("cpu family"), fields.get("model")
        return f"{name} (virtual; family {family}, model {model})"
    return name


def disk(device: str) -> str:
    """The model of the disk below a device or, for a virtual disk, its bus."""
    for column, label in (("MODEL", "{}"), ("SUBSYSTEMS", "of unknown model ({})")):
        values = output_of("lsblk", "--inverse", "--noheadings", "-o", column, device)
        if values:
            return label.format(values.splitlines()[-1].strip().removeprefix("block:"))
    return "of unknown model"


def output_of(*command: str) -> str:
    """The output of a program. Empty if the program is missing or fails."""
    try:
        finished = subprocess.run(command, capture_output=True, text=True, check=False)
        return finished.stdout.strip()
    except OSError:
        return ""


def stolen_seconds() -> float:
    """The CPU time that the host has withheld from this virtual machine since its start."""
    with open("/proc/stat", encoding="ascii") as stat:
        return int(stat.readline().split()[8]) / os.sysconf("SC_CLK_TCK")
