// Runs every route through openapi-fetch with the types from openapi-typescript, and prints each request.

import createClient from "openapi-fetch";
import type { paths } from "./schema.js";

declare const process: { argv: string[] };

const client = createClient<paths>({ baseUrl: process.argv[2] });
client.use({ onRequest: ({ request }) => console.log(request.method, new URL(request.url).pathname) });

async function ok<T>(call: Promise<{ data?: T; error?: unknown }>): Promise<T> {
  const { data, error } = await call;
  if (data === undefined) throw new Error(JSON.stringify(error));
  return data;
}

function check(holds: boolean): void {
  if (!holds) throw new Error("another answer was expected");
}

check((await ok(client.GET("/v1"))).node === 1 && (await ok(client.GET("/v1/members"))).members.length === 1);
await ok(client.GET("/v1/openapi.json"));
const path = { key: "app/color" };
const { version } = await ok(client.PUT("/v1/keys/{key}", { params: { path }, body: "blue", bodySerializer: (body) => body }));
for (const at of [undefined, String(version), "0s"]) {
  const found = await ok(client.GET("/v1/keys/{key}", { params: { path, query: { at } } }));
  check(typeof found !== "string" && found.value === "blue");
}
check((await ok(client.GET("/v1/keys", { params: { query: { count_only: true } } }))).count === 2);
check((await ok(client.GET("/v1/elements", { params: { query: { key: "jobs" } } }))).length === 1);
check((await ok(client.GET("/v1/sizes", { params: { query: { prefix: "jobs" } } }))).total.keys === 1);

const result = await ok(client.POST("/v1/txn", {
  body: {
    if: [{ key: "app/color", version }],
    then: [
      { op: "grant", lease: "l", ttl_ms: 60000 }, { op: "keep_alive", lease: "l" }, { op: "put", key: "a", value: "1" },
      { op: "get", key: "a" }, { op: "incr", key: "a" }, { op: "append", key: "a", value: "0" },
      { op: "expire", key: "a", ttl_ms: 60000 }, { op: "delete", key: "a" }, { op: "revoke", lease: "l" },
    ],
  },
}));
check(result.held && result.answers.every(({ answer }) => answer !== "failed"));

const { id = "" } = await ok(client.POST("/v1/leases", { body: { ttl_ms: 60000, prefix: "lock/job/" } }));
const { hold = "" } = await ok(client.POST("/v1/locks/{name}", { params: { path: { name: "job" } }, body: { lease: id } }));
const held = { params: { path: { hold } } };
check((await ok(client.GET("/v1/holds/{hold}", held))).held && (await ok(client.PUT("/v1/holds/{hold}", held))).held);
check((await ok(client.POST("/v1/renewals", { body: { holds: [hold] } }))).lost.length === 0);
const lease = { params: { path: { id } } };
check((await ok(client.PUT("/v1/leases/{id}", lease))).ttl_ms === 60000 && (await ok(client.GET("/v1/leases/{id}", lease))).key_count === 1);
check((await ok(client.GET("/v1/leases"))).leases.length === 1 && (await ok(client.DELETE("/v1/leases/{id}", lease))).key_count === 1);
check(!(await ok(client.DELETE("/v1/holds/{hold}", held))).held);

const stream = await ok(client.GET("/v1/watch", { params: { query: { key: path.key, after: String(version - 1) } }, parseAs: "stream" }));
const events = stream!.pipeThrough(new TextDecoderStream()).getReader();
for (let text = ""; !text.includes('"blue"'); ) {
  const { done, value } = await events.read();
  check(!done);
  text += value;
}
await events.cancel();
await ok(client.DELETE("/v1/keys/{key}", { params: { path } }));
check((await ok(client.DELETE("/v1/keys", { params: { query: { prefix: "jobs" } } }))).count === 1);
