// Express with connect-redis, all settings at their defaults. Usage: node sessions.js REDIS_PORT
import assert from "node:assert/strict";
import { once } from "node:events";
import { RedisStore } from "connect-redis";
import express from "express";
import session from "express-session";
import { createClient } from "redis";

const client = await createClient({ url: `redis://127.0.0.1:${process.argv[2]}` }).connect();
const store = new RedisStore({ client });
const app = express();
app.use(session({ store, secret: "test", resave: false, saveUninitialized: false }));
app.get("/visit", (request, response) => response.json((request.session.visits = (request.session.visits ?? 0) + 1)));
app.get("/look", (request, response) => response.json(request.session.visits ?? null));
app.get("/logout", (request, response) => request.session.destroy(() => response.json(null)));
const server = app.listen(0, "127.0.0.1");
await once(server, "listening");

let cookie = "";
async function get(path) {
  const response = await fetch(`http://127.0.0.1:${server.address().port}${path}`, { headers: { cookie } });
  cookie = response.headers.get("set-cookie")?.split(";")[0] ?? cookie;
  return response.json();
}

assert.deepEqual([await get("/visit"), await get("/visit")], [1, 2]);
const [id] = await store.ids();
await client.expire(`sess:${id}`, 1000);
assert.equal(await get("/look"), 2);
assert.ok((await client.ttl(`sess:${id}`)) > 80000, "a request renews the session");
assert.equal((await store.all())[0].visits, 2);
await get("/logout");
assert.deepEqual([await get("/look"), await store.length()], [null, 0]);
console.log("ok");
process.exit();
