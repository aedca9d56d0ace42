#!/usr/bin/env python3
"""A client of a sharded cluster for tests, with redis-py.

CLIENT_URL has the URL, and CLIENT_CA the authority for TLS. Each line of input is a command that ends with a semicolon, and gets one
line: `ok` with its result, or `error` with the reason.
"""

import os
import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parent.parent / ".deps/cluster-clients/opt/clients/python"))
from redis.cluster import RedisCluster  # type: ignore[import-not-found]
from redis.exceptions import RedisClusterException, RedisError  # type: ignore[import-not-found]


def main() -> None:
    tls = {"ssl_ca_certs": os.environ["CLIENT_CA"], "ssl_check_hostname": True} if "CLIENT_CA" in os.environ else {}
    client = RedisCluster.from_url(os.environ["CLIENT_URL"], decode_responses=True, socket_timeout=2, socket_connect_timeout=1, **tls)
    for line in sys.stdin:
        try:
            print("ok", client.execute_command(*line.rstrip(";\n").split()), flush=True)
        # redis-py raises AttributeError on an ASK that names a node it does not know yet, such as a new shard.
        except (RedisError, RedisClusterException, AttributeError) as error:
            print("error", repr(error), flush=True)


if __name__ == "__main__":
    main()
