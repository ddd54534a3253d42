"""Only its own timer ends a step. Go's runtime, for example, sends its process SIGURG."""

import signal

import hustings as hs


def receive():
    signal.raise_signal(signal.SIGURG)
    signal.raise_signal(signal.SIGXFSZ)
    return signal.getsignal(signal.SIGURG)


@hs.workflow
def report():
    return hs.get_context().options(timeout=60).step(receive)


if __name__ == "__main__":
    with hs.Cluster.local(1, slots=1):
        assert report.submit().result(60) == signal.SIG_DFL
