"""Names what each version of the generator does. No other module compares versions.

This table is a stored format. A new version may add capabilities, but a released one never changes.
"""

from __future__ import annotations

GENERATORS = range(1, 9)


class Capabilities:
    """The rules by which the commands of one generator get their values."""

    def __init__(self, generator: int) -> None:
        # Each task, thread, job and queued item has its own entropy.
        self.task_entropy = generator >= 2
        # A tracer's code gets the real clock and real randomness.
        self.real_tracers = generator >= 2
        # Libraries' time-ordered IDs do not depend on the process's earlier ones.
        self.ordered_ids = generator >= 2
        # Native libraries draw from the stream of `os.urandom`, as their pure-Python versions do.
        self.native_urandom = generator >= 2
        # The arrival of a command does not imply that the previous one has its response.
        self.overlap = generator >= 3
        # Each calling function has its own entropy.
        self.caller_entropy = generator >= 4
        # Short waits do not advance the clock.
        self.short_waits = generator >= 4
        # The results of jobs and calls arrive in the order of submission.
        self.ordered_results = generator >= 4
        # A set of tasks has the same order in every replica.
        self.task_hashes = generator >= 4
        # The monotonic clock follows log time.
        self.monotonic_clock = generator >= 5
        # A signature's nonce also depends on its key and its message.
        self.signature_nonces = generator >= 5
        # The sidecar can name the serving process, and order a command after running handlers.
        self.handlers = generator >= 5
        # A command's values and its mark last until the handler ends, even if the server sends a file for it.
        self.handler_calls = generator >= 6
        # Work in a child process gets real randomness, not the start-up sequence.
        self.real_child_entropy = generator >= 6
        # Each job in a child process has a seed from its command instead.
        self.child_seeds = generator >= 7
        # A request whose URL matches one of the command's routes goes to the sidecar.
        self.routed_calls = generator >= 7
        # A recorded stream is read as it arrives, one event or line at a time.
        self.stream_reads = generator >= 7
        # Every HTTP request goes to the sidecar, which also enforces its time limits. Other TCP traffic is refused.
        self.default_recording = generator >= 8
        # Work keeps its command's position and routes after the grace period.
        self.lasting_marks = generator >= 8
        # A stream can consist of binary frames, and a quiet stream's reads hold back no other result.
        self.frames_and_quiet_streams = generator >= 8
        # `tempfile` draws its names from the command's entropy.
        self.temporary_names = generator >= 8


# The keys are the versions as the sidecar writes them.
BY_GENERATOR = {str(generator): Capabilities(generator) for generator in GENERATORS}
