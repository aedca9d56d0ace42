#!/usr/bin/env node
// A client of a sharded cluster for tests, with ioredis. It is used like cluster_client.py.

const fs = require("node:fs");
const readline = require("node:readline");
const { Cluster } = require("../.deps/cluster-clients/opt/clients/node_modules/ioredis");

async function main() {
  const url = new URL(process.env.CLIENT_URL);
  const tls = process.env.CLIENT_CA && { ca: fs.readFileSync(process.env.CLIENT_CA) };
  const login = { username: url.username, password: decodeURIComponent(url.password) };
  const redisOptions = { ...login, tls, connectTimeout: 1000, commandTimeout: 2000 };
  const client = new Cluster([{ host: url.hostname, port: Number(url.port) }], { redisOptions, clusterRetryStrategy: () => 100 });
  client.on("error", () => {});
  for await (const line of readline.createInterface({ input: process.stdin })) {
    try {
      console.log("ok", await client.call(...line.replace(/;$/, "").split(" ")));
    } catch (error) {
      console.log("error", error.message);
      client.refreshSlotsCache();
    }
  }
  client.disconnect();
}

main();
