"""A service under gevent, whose job waits without a timeout."""

from gevent import monkey, sleep, spawn

monkey.patch_all()

import hustings as hs  # noqa: E402

node, leads = hs.Node("a", slots=0, config=hs.Config.ci()), []
node.on_elected(lambda lead: (leads.append(lead), lead.wait_lost(), print("ended")))
with hs.Node.start_all([node]):
    while not leads:
        sleep(0.01)
    node.register("sleep", "time:sleep")
    future = node.submit("sleep", 0)  # no node has a slot for it
    spawn(future.cancel)
    hs.wait([future])
    print("served")
