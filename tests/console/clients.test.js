// The metrics that a client pushes, whose names must stay text.
"use strict";
const { once } = require("node:events");
const net = require("node:net");
const { Tab, suite, test } = require("./support/browser.js");
const { Cluster, until } = require("./support/cluster.js");

const MARKUP = "<img src=x onerror=hacked=1>";
const cluster = new Cluster({ voters: 1 });

/** @type {(...parts: (string | number[] | Buffer)[]) => Buffer} */
const join = (...parts) => Buffer.concat(parts.map((part) => Buffer.from(part)));
/** A protobuf field of less than 128 bytes. @type {(number: number, ...parts: (string | number[] | Buffer)[]) => Buffer} */
const field = (number, ...parts) => join([number * 8 + 2, join(...parts).length], ...parts);

/** Sends a short request, and returns the response from its error code on. @type {(socket: net.Socket, api: number, body: Buffer) => Promise<Buffer>} */
async function call(socket, api, body) {
  const frame = join([0, api, 0, 0, 0, 0, 0, 1, 0, MARKUP.length], MARKUP, [0], body, [0]);
  socket.write(join([0, 0, 0, frame.length], frame));
  return (await once(socket, "data"))[0].subarray(13);
}

suite(() => cluster.start());

test("a client's metrics are shown as text until it disconnects", async () => {
  const tab = await Tab.open(cluster.console());
  await cluster.cli("configs", "alter", "--client-metrics", "all", "--add-config", "metrics=*");
  const socket = net.connect(Number(cluster.address(1, "KAFKA").split(":")[1]), "127.0.0.1").unref();
  const point = field(1, [0x31, 42, 0, 0, 0, 0, 0, 0, 0], field(7, field(1, "topic"), field(2, field(1, MARKUP))));
  const payload = field(1, field(2, field(2, field(1, `lag${MARKUP}`), field(5, point))));
  await until("an accepted push", async () => {
    const ids = (await call(socket, 71, Buffer.alloc(16))).subarray(2, 22);
    return (await call(socket, 72, join(ids, [0, 0, payload.length + 1], payload))).readInt16BE() === 0;
  });
  await tab.visit("brokers");
  await tab.part("Clients");
  await tab.sees(MARKUP);
  await tab.shoot("clients");
  await tab.link(MARKUP);
  await tab.sees(`lag${MARKUP}`, `topic=${MARKUP}`, /^42$/, "Last push");
  await tab.checkText();
  await tab.shoot("client");
  socket.destroy();
  await tab.sees("This connection is closed");
});
