"""The suite. It runs in a network namespace that conformance/run provides."""

import argparse
import signal
import sys
from contextlib import ExitStack
from pathlib import Path

from soak import heavy
from soak.recording import record
from soak.report import report


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, allow_abbrev=False)
    parser.add_argument("zabkeeper", type=Path, help="the program")
    parser.add_argument("minutes", type=int)
    parser.add_argument("results", type=Path, help="a directory")
    parser.add_argument("--rate", type=int, help="selects the heavy load")
    arguments = parser.parse_args()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(2))
    arguments.results.mkdir(parents=True, exist_ok=True)
    samples = arguments.results / "samples.csv"
    if arguments.rate is not None:
        print(f"the samples are in {samples}")
        with ExitStack() as stack:
            seconds = 60 * arguments.minutes
            heavy.record(stack, arguments.zabkeeper, seconds, arguments.rate, samples)
        return heavy.report(samples, arguments.rate)
    print(f"to repeat: conformance/run soak --minutes {arguments.minutes}")
    print(f"the samples and the graph are in {arguments.results}")
    with ExitStack() as stack:
        record(stack, arguments.zabkeeper, 60 * arguments.minutes, samples)
    return report(samples, arguments.results / "soak.svg")


if __name__ == "__main__":
    sys.exit(main())
