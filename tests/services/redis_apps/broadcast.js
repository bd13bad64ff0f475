// Two socket.io servers with the Redis adapter, each on its own gateway. Usage: node broadcast.js PORT PORT
import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:http";
import { setTimeout as sleep } from "node:timers/promises";
import { createAdapter } from "@socket.io/redis-adapter";
import { createClient } from "redis";
import { Server } from "socket.io";
import { io as connect } from "socket.io-client";

async function start(port) {
  const publisher = await createClient({ url: `redis://127.0.0.1:${port}` }).connect();
  const subscriber = await publisher.duplicate().connect();
  const http = createServer().listen(0, "127.0.0.1");
  await once(http, "listening");
  const server = new Server(http, { adapter: createAdapter(publisher, subscriber) });
  server.on("connection", (socket) => socket.join("room"));
  const browser = connect(`http://127.0.0.1:${http.address().port}`);
  await Promise.all([once(browser, "connect"), subscriber.ping()]);
  return { server, browser };
}

const [here, there] = await Promise.all(process.argv.slice(2).map(start));
while ((await here.server.of("/").adapter.serverCount()) !== 2) await sleep(50);

const numbers = [...Array(100).keys()];
const received = [];
there.browser.on("number", (number) => received.push(number));
for (const number of numbers) (number % 2 ? here.server : here.server.to("room")).emit("number", number);
while (received.length < numbers.length) await sleep(50);
assert.deepEqual(received, numbers);

const sockets = await here.server.in("room").fetchSockets();
assert.deepEqual(sockets.map(({ id }) => id).sort(), [here.browser.id, there.browser.id].sort());
console.log("ok");
process.exit();
