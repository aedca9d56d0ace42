#!/usr/bin/python3
"""An AMQP client for tests, with RabbitMQ's own library. The first line of input is the URL. Each further one is a command, and gets
one line: `ok` with its result, or `error` with the reason.

    declare QUEUE [TYPE|default [NAME=NUMBER...]]    publish QUEUE BODY...    fill MEGABYTES    read QUEUE    first STREAM    delete QUEUE
    requeue QUEUE TIMES (how often its first message was delivered)           work QUEUE (one message, as Celery consumes)
    route QUEUE KEY BODY (by amq.topic and an internal exchange, priority 7)  origin QUEUE (exchange, key and priority of its first message)
    offsets STREAM (all messages as OFFSET:BODY)                              transient QUEUE BODY (not persistent)
"""

import os
import ssl
import sys

import pika
from pika.adapters.blocking_connection import BlockingChannel


def declare(channel: BlockingChannel, queue: str, kind: str = "quorum", *numbers: str) -> None:
    arguments: dict[str, object] = {name: int(value) for name, value in (one.split("=") for one in numbers)}
    if kind != "default":
        arguments["x-queue-type"] = kind
    channel.queue_declare(queue, durable=True, arguments=arguments)


def requeue(channel: BlockingChannel, queue: str, times: int) -> int:
    for done in range(times):
        if (delivery := channel.basic_get(queue)[0]) is None:
            return done
        channel.basic_nack(delivery.delivery_tag)
    return times


def publish(channel: BlockingChannel, queue: str, body: bytes) -> None:
    channel.basic_publish("", queue, body, pika.BasicProperties(delivery_mode=2), mandatory=True)


def offsets(channel: BlockingChannel, stream: str) -> list[str]:
    found = []
    channel.basic_qos(prefetch_count=1000)
    for delivery, properties, body in channel.consume(stream, arguments={"x-stream-offset": "first"}, inactivity_timeout=2):
        if delivery is None:
            break
        found.append(f"{properties.headers['x-stream-offset']}:{body.decode()}")
    return found


def perform(channel: BlockingChannel, verb: str, words: list[str]) -> list[str]:
    found = []
    if verb == "declare":
        declare(channel, *words)
    elif verb == "publish":
        for body in words[1:]:
            publish(channel, words[0], body.encode())
    elif verb == "transient":
        channel.basic_publish("", words[0], words[1].encode(), mandatory=True)
    elif verb == "fill":
        declare(channel, "filler")
        publish(channel, "filler", os.urandom(int(words[0]) << 20))
    elif verb == "read":
        while (body := channel.basic_get(words[0])[2]) is not None:
            found.append(body.decode())
        channel.basic_nack(0, multiple=True)
    elif verb == "first":
        channel.basic_qos(prefetch_count=1)
        body = next(channel.consume(words[0], arguments={"x-stream-offset": "first"}, inactivity_timeout=5))[2]
        found.append((body or b"").decode())
    elif verb == "offsets":
        found = offsets(channel, words[0])
    elif verb == "route":
        channel.exchange_declare("inner", "fanout", durable=True, internal=True)
        channel.exchange_bind("inner", "amq.topic", words[1])
        channel.queue_bind(words[0], "inner")
        channel.basic_publish("amq.topic", words[1], words[2].encode(), pika.BasicProperties(delivery_mode=2, priority=7), mandatory=True)
    elif verb == "origin":
        delivery, properties, _ = channel.basic_get(words[0])
        found = [delivery.exchange, delivery.routing_key, str(properties.priority)] if delivery else []
    elif verb == "requeue":
        found.append(str(requeue(channel, words[0], int(words[1]))))
    elif verb == "work":
        channel.basic_qos(prefetch_count=4, global_qos=True)
        found.append((next(channel.consume(words[0], inactivity_timeout=5))[2] or b"").decode())
    elif verb == "delete":
        channel.queue_delete(words[0])
    else:
        raise ValueError(verb)
    return found


def main() -> None:
    parameters = pika.URLParameters(input())
    parameters.blocked_connection_timeout = 5
    if authority := os.environ.get("CLIENT_CA"):
        parameters.ssl_options = pika.SSLOptions(ssl.create_default_context(cafile=authority), parameters.host)
    with pika.BlockingConnection(parameters) as connection:
        print("ok", flush=True)
        for line in sys.stdin:
            verb, *words = line.split()
            try:
                with connection.channel() as channel:
                    channel.confirm_delivery()
                    found = perform(channel, verb, words)
                print("ok", *found, flush=True)
            except pika.exceptions.AMQPError as error:
                print("error", repr(error), flush=True)


main()
