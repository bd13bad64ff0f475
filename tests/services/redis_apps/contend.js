// Locks and rate limiters for Node.js, from 16 callers through two gateways. Usage: node contend.js NAME PORT PORT
// Prints `running` after a quarter of the calls, and `ok` if the result is exact.
import assert from "node:assert/strict";
import { setTimeout } from "node:timers/promises";
import Redis from "ioredis";
import { RedisStore } from "rate-limit-redis";
import { RateLimiterRedis } from "rate-limiter-flexible";
import Redlock from "redlock";

const CALLERS = 16;
const CALLS = 96;
const clients = process.argv.slice(3).map((port) => new Redis(Number(port), "127.0.0.1"));

// Each call gets the number of a gateway, and must return another number from 1 on.
async function expectEachOnce(call) {
  const results = [];
  const caller = async (_, number) => {
    for (let made = 0; made < CALLS / CALLERS; made++) {
      if (results.push(await call(number % 2)) === CALLS / 4) console.log("running");
    }
  };
  await Promise.all(Array.from({ length: CALLERS }, caller));
  assert.deepEqual(results.sort((a, b) => a - b), Array.from({ length: CALLS }, (_, number) => number + 1));
}

const scenarios = {
  async redlock() {
    const locks = clients.map((client) => new Redlock([client]));
    let total = 0;
    await expectEachOnce(async (gateway) => {
      let held;
      while (!held) {
        held = await locks[gateway].lock("k", 600_000).catch((error) => assert.match(error.message, /Exceeded/));
      }
      const seen = total;
      await setTimeout(2);
      await held.extend(600_000);
      total = seen + 1;
      await held.unlock();
      return seen + 1;
    });
  },
  async rate_limit_redis() {
    const stores = clients.map((client) => new RedisStore({ sendCommand: (...words) => client.call(...words) }));
    await Promise.all(stores.map((store) => store.init({ windowMs: 600_000 })));
    await expectEachOnce(async (gateway) => (await stores[gateway].increment("k")).totalHits);
    assert.ok((await stores[0].get("k")).resetTime > new Date());
  },
  async rate_limiter_flexible() {
    const limiters = clients.map((storeClient) => new RateLimiterRedis({ storeClient, points: 70, duration: 600 }));
    await expectEachOnce(async (gateway) => (await limiters[gateway].consume("k").catch((refusal) => refusal)).consumedPoints);
    assert.equal((await limiters[0].get("k")).remainingPoints, 0);
  },
};

await scenarios[process.argv[2]]();
console.log("ok");
process.exit();
