"""What the scripts that measure servers share. In reading order:

- `script`: the common options, and the frame of a run.
- `programs`: where the programs are, and how missing ones are built or installed.
- `resp`: a client for single commands.
- `usage`: what Linux counts for a process and for the machine.
- `network`, `delay_line`: the sites where servers run, and delayed packets between them.
- `launcher`: the ports, the configuration file and the processes of nodes. The tests in Python use it, too.
- `servers`: kvserver and its rivals.
- `loads`: the load generators.
- `steady`: clients that work through failovers and restarts, and the check for lost writes.
- `dataset`, `peaks`: mixed data of any size, and the memory and disk that it takes beside the formulas.
- `turns`: runs in turns, and their medians.
- `callgrind`, `holds`: counts of instructions, and the longest hold of a job.
- `tables`, `plot`: the output.
- `sweep`: the rows of `bench/sweep`, and how they are measured.
"""


class Failure(Exception):
    """Ends a script, or one of its measurements, with a message for the user."""
