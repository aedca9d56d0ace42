"""The moto server behind the front for EC2."""

import ctypes
import json
import signal
import socket
import subprocess
import time
from http.client import HTTPConnection
from pathlib import Path
from urllib.parse import urlencode
from xml.etree import ElementTree
from xml.etree.ElementTree import Element

from description import MOTO
from world import Refusal

PR_SET_PDEATHSIG = 1
IMAGES = {"ami-0a000000000000001": "x86_64", "ami-0a000000000000002": "arm64"}


def image(id: str, architecture: str) -> dict[str, object]:
    name = f"ubuntu/images/hvm-ssd-gp3/ubuntu-noble-24.04-{architecture.replace('x86_64', 'amd64')}-server-20260101"
    return {
        **{"ami_id": id, "name": name, "description": name, "architecture": architecture, "owner_id": "099720109477", "public": True},
        **{"state": "available", "virtualization_type": "hvm", "root_device_type": "ebs", "root_device_name": "/dev/sda1"},
    }


class Moto:
    def __init__(self, dir: Path) -> None:
        # Its own thousand images take seconds to load, in each region.
        (dir / "images.json").write_text(json.dumps([image(*each) for each in IMAGES.items()]))
        with socket.create_server(("127.0.0.1", 0)) as free:
            self.port = free.getsockname()[1]
        with (dir / "moto.log").open("w") as log:
            self.server = subprocess.Popen(
                [MOTO / "bin/python", "-m", "moto.server", "-H", "127.0.0.1", "-p", str(self.port)],
                env={"MOTO_AMIS_PATH": dir / "images.json"},
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                preexec_fn=lambda: ctypes.CDLL(None).prctl(PR_SET_PDEATHSIG, signal.SIGKILL),
            )

    def __enter__(self) -> "Moto":
        while self.server.poll() is None:
            with socket.socket() as probe:
                if probe.connect_ex(("127.0.0.1", self.port)) == 0:
                    return self
            time.sleep(0.05)
        raise SystemExit("moto has ended; see moto.log")

    def __exit__(self, *_: object) -> None:
        self.server.kill()
        self.server.wait()

    def ask(self, account: str, region: str, parameters: dict[str, str]) -> Element:
        """The reply, without XML namespaces."""
        signed = f"AWS4-HMAC-SHA256 Credential=AK/20260101/{region}/ec2/aws4_request, SignedHeaders=host, Signature=0"
        headers = {"Authorization": signed, "x-moto-account-id": account, "Content-Type": "application/x-www-form-urlencoded"}
        connection = HTTPConnection("127.0.0.1", self.port)
        connection.request("POST", "/", urlencode({"Version": "2016-11-15"} | parameters), headers)
        response = connection.getresponse()
        body = response.read()
        connection.close()
        if response.status >= 500:
            raise Refusal(500, "InternalError", "moto cannot answer this; see moto.log", violation=True)
        root = ElementTree.fromstring(body)
        for element in root.iter():
            element.tag = element.tag.rpartition("}")[2]
        if response.status >= 400:
            code = root.findtext(".//Code", "")
            raise Refusal(412 if code == "DryRunOperation" else 400, code, root.findtext(".//Message", ""))
        return root
