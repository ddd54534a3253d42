"""An application with Sentry, whose transport appends each event to the file in SENTRY_EVENTS."""

import json
import logging
import os

import sentry_sdk
from sentry_sdk.integrations.logging import LoggingIntegration

import hustings as hs
from stuck_tasks import divide

__all__ = ["divide"]


@hs.task
def log_error():
    logging.getLogger("shop").error("no stock")


class Recording(sentry_sdk.Transport):
    def capture_envelope(self, envelope):
        if event := envelope.get_event():
            with open(os.environ["SENTRY_EVENTS"], "a") as file:
                print(json.dumps(event, default=str), file=file)


logging.basicConfig()
sentry_sdk.init(
    "http://key@127.0.0.1/1",
    transport=Recording,
    integrations=[LoggingIntegration(event_level=logging.ERROR)],
    auto_enabling_integrations=False,
)
