/**
 * Operations of `Writes` in release 0.1.4. `writes.json` has its commands, without their random ids.
 *
 * A queue compares the bytes of keys and groups. With another form, two releases would write one row out of order.
 */
import { Json, Table, Writes } from "scatterhoard";

const MOMENT = new Date("2031-03-01T05:30:00.001Z");
const KEYS = {
  integer: [17, "+017", -(2n ** 63n)],
  text: ['ü"', 17],
  bytes: [Uint8Array.of(0, 255)],
  boolean: [true, 0],
  uuid: ["00000000-0000-0000-0000-0000000000AB"],
  decimal: ["19.90", "100.0", "-0.50"],
  date: ["2031-03-01"],
  time: ["07:30", "07:30:00.001"],
  timestamp: [MOMENT, "2031-03-01 07:30:00.001+02:00"],
};
const VALUES = [null, true, 0.5, 2n ** 60n, "ü", Buffer.of(255), MOMENT, new Json(null), [1n], { a: MOMENT }];

export async function write(urls) {
  const writes = new Writes({ urls, timeoutMs: 90_000 });
  for (const [type, values] of Object.entries(KEYS)) {
    const table = new Table("keys", { id: type }, { group: type });
    for (const value of values) await writes.delete(table.row(value).withGroup(value));
  }
  const row = new Table("shop.daily", { post: "integer", day: "date" }).row({ day: "2031-03-01", post: 17 });
  for (const value of VALUES) await writes.update(row, { value });
  await writes.add(row.orInsert({ likes: 0 }).withGroup("17"), "likes");
  await writes.mul(row, "likes", 2);
  await writes.set(row, "likes", 3n);
  await writes.push(row, "tags", { a: 1 });
  await writes.remove(row, "tags", "a");
  await writes.clear(row, "tags");
  await writes.setMember(row, "meta", 17, null);
  await writes.removeMember(row, "meta", "a");
  await writes.merge(row, "meta", { b: [1] });
  await writes.put(row, { title: "Tea" });
}
