import { expect, test } from "vitest";
import { isOfScheduler, nameInRole } from "./names";

const UUID = "00000002-f001-4fd2-99e1-882b3f179b24";

test("the reservation's label tells the volumes of apps and services from other volumes", () => {
  const labeled = (key: string) => ({ reservations: [{ labels: { labels: [{ key }] } }] });
  expect(isOfScheduler(labeled("mezzo_instance_id"))).toBe(true);
  expect([labeled("team"), { reservations: [{}] }, {}, undefined].filter(isOfScheduler)).toEqual(
    [],
  );
});

test("a service's volume is named by its path and its role", () => {
  expect(nameInRole({ name: `${UUID}#data`, role: "shop/db" })).toBe("data of shop/db (00000002)");
  expect(nameInRole({ name: "cache", role: "shop" })).toBe("cache");
});
