"""The work as hustings nodes load it: ``--tasks peer_hustings``."""

from __future__ import annotations

import peer_work

import hustings as hs

noop = hs.task(name="peer_work.noop")(peer_work.noop)
nap = hs.task(name="peer_work.nap")(peer_work.nap)
mark = hs.task(name="peer_work.mark")(peer_work.mark)
launch = hs.task(name="peer_work.launch")(peer_work.launch)
increment = hs.task(name="peer_work.increment")(peer_work.increment)
random_bytes = hs.task(name="peer_work.random_bytes")(peer_work.random_bytes)
