"""A real S3 server, SeaweedFS, for tests and benchmarks."""

from __future__ import annotations

import contextlib
import json
import subprocess
import urllib.request

from processes import free_ports, wait_until

KEY, SECRET, BUCKET = "key-of-the-tests", "secret-of-the-tests", "values"
NEW_KEYS = {"AWS_ACCESS_KEY_ID": "second-key", "AWS_SECRET_ACCESS_KEY": "second-secret"}
"""They work too."""


class S3Server:
    """Has one bucket. Only its S3 port listens on ``host``."""

    def __init__(self, program, folder, host="127.0.0.1"):
        names = [f"{x}.port{y}" for x in ("master", "volume", "filer", "s3") for y in ("", ".grpc")]
        ports = dict(zip(names, free_ports(len(names)), strict=True))
        keys = [{"accessKey": k, "secretKey": x} for k, x in ((KEY, SECRET), NEW_KEYS.values())]
        user = {"name": "tests", "credentials": keys, "actions": ["Admin"]}
        (folder / "s3.json").write_text(json.dumps({"identities": [user]}))
        self._command = [program, "server", "-s3", *(f"-{k}={x}" for k, x in ports.items())]
        self._command += f"""-dir=. -s3.config=s3.json -ip=127.0.0.1 -ip.bind=127.0.0.1
            -s3.ip.bind={host} -s3.port.iceberg=0 -master.telemetry=false -master.peers=none
            -master.volumeSizeLimitMB=1024 -volume.max=32 -volume.minFreeSpace=0
            -filer.localSocket=filer.sock -s3.localSocket=s3.sock""".split()
        self._folder, self._files = (
            folder,
            f"http://127.0.0.1:{ports['filer.port']}/buckets/{BUCKET}",
        )
        self.environment = {
            "AWS_ENDPOINT_URL_S3": f"http://{host}:{ports['s3.port']}",
            "AWS_ACCESS_KEY_ID": KEY,
            "AWS_SECRET_ACCESS_KEY": SECRET,
            "AWS_EC2_METADATA_DISABLED": "true",
            "NO_PROXY": "*",
            "no_proxy": "*",
        }
        self._open = urllib.request.build_opener(urllib.request.ProxyHandler({})).open

    def __enter__(self):
        with (self._folder / "log").open("ab") as log:
            self.process = subprocess.Popen(self._command, cwd=self._folder, stdout=log, stderr=log)
        try:
            wait_until("the S3 server", self._is_ready, every_s=0.2)
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_):
        self.process.kill()
        self.process.wait()

    def _is_ready(self):
        first = urllib.request.Request(f"{self._files}/first", b"1" * 5000, method="PUT")
        with contextlib.suppress(OSError):
            for request in (self.environment["AWS_ENDPOINT_URL_S3"] + "/status", first):
                self._open(request, timeout=10).close()
            return True
        return False

    def names(self, folder):
        """Return the names in a folder of the bucket."""
        request = urllib.request.Request(
            f"{self._files}/{folder}/", headers={"Accept": "application/json"}
        )
        with self._open(request, timeout=10) as answer:
            return [x["FullPath"].rpartition("/")[2] for x in json.load(answer)["Entries"] or ()]
