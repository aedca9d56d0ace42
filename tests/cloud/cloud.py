#!/usr/bin/env python3
"""A mock of Hetzner Cloud, DigitalOcean or EC2 in a network namespace without a way out. Its machines are namespaces with a real sshd.

It prints one line of JSON, and runs until its standard input closes. It needs root, iproute2, nftables, OpenSSH, sudo and openssl, and for
EC2 `scripts/fetch.sh moto .deps/moto`. control.py has the calls for tests, and description.py says how requests are validated.
"""

import argparse
import json
import os
import signal
import socket
import sys
from contextlib import ExitStack
from pathlib import Path

import network
import web
from control import Control
from description import MOTO
from digitalocean import DigitalOcean
from hetzner import Hetzner
from hosts import Hosts
from world import OTHER_ACCOUNT_TOKEN, READ_ONLY_TOKEN, TOKEN, Api, World


def open_api(kind: str, world: World, stack: ExitStack) -> Api:
    if kind != "ec2":
        return Hetzner(world) if kind == "hetzner" else DigitalOcean(world)
    from ec2 import Ec2
    from ec2_moto import Moto

    return Ec2(world, stack.enter_context(Moto(world.hosts.dir)))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--kind", required=True, choices=["hetzner", "digitalocean", "ec2"])
    parser.add_argument("--dir", required=True, type=Path, help="for the files and logs of test hosts")
    parser.add_argument("--no-hosts", action="store_true", help="machines do not boot")
    parser.add_argument("--program", type=Path, help="is at /usr/local/bin/mainstay on each test host")
    parser.add_argument("--forward", type=int, metavar="PORT", help="relay a port outside the namespace to this one inside")
    args = parser.parse_args()
    if args.kind == "ec2" and Path(sys.prefix).resolve() != MOTO:
        if not MOTO.exists():
            sys.exit("EC2 needs moto; run: scripts/fetch.sh moto .deps/moto")
        os.execv(MOTO / "bin/python", [str(MOTO / "bin/python"), *sys.argv])
    os.umask(0o022)
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(0))
    outside = socket.create_server(("127.0.0.1", 0)) if args.forward else None
    network.isolate()
    if outside:
        web.forward(outside, args.forward)
    args.dir.mkdir(parents=True, exist_ok=True)
    world = World(Hosts(args.dir.resolve(), args.program and args.program.resolve(strict=True)), boots=not args.no_hosts)
    with ExitStack() as stack:
        stack.callback(world.close)
        api = open_api(args.kind, world, stack)
        control = Control(world, api)
        url = web.serve(control.answer)
        ready = {
            "pid": os.getpid(),
            "namespace": f"/proc/{os.getpid()}/ns/net",
            "endpoint": url + api.prefix,
            "control": f"{url}/mock",
            "token": TOKEN,
            "read_only_token": READ_ONLY_TOKEN,
            "other_account_token": OTHER_ACCOUNT_TOKEN,
            "forwarded": outside and outside.getsockname()[1],
        }
        print(json.dumps(ready | {"access_key": None, "arm_plan": None, "image": None} | api.facts()), flush=True)
        sys.stdin.buffer.read()


if __name__ == "__main__":
    main()
