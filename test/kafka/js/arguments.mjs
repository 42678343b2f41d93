// Parses the arguments of kcat that programs_test.go lists.
import { readFileSync } from "node:fs";

const args = process.argv.slice(2);
const after = (flag) => args.slice(args.indexOf(flag) + 1);
const settings = Object.fromEntries(args.filter((_, i) => args[i - 1] === "-X").map((s) => s.split(/=(.*)/)));
const file = (name) => settings[name] && readFileSync(settings[name]);

export const brokers = settings["bootstrap.servers"].split(",");
export const tls = settings["ssl.ca.location"] && {
  ca: file("ssl.ca.location"),
  cert: file("ssl.certificate.location"),
  key: file("ssl.key.location"),
};
export const sasl = settings["sasl.password"] && {
  mechanism: "PLAIN",
  username: settings["sasl.username"],
  password: settings["sasl.password"],
};

export const produces = args.includes("-P");
export const codec = settings["compression.codec"];
export const [topic] = after("-t");
export const [group, ...topics] = after("-G");

export function readRecords() {
  const headers = Object.fromEntries([after("-H")[0].split("=")]);
  const lines = readFileSync(0, "utf8").trim().split("\n");
  return lines.map((line) => line.split(" ")).map(([key, value]) => ({ topic, key, value, headers }));
}

export function printRecord({ topic, partition, offset, key, value, headers }) {
  console.log(`${topic} ${partition} ${offset} ${key} ${value} ${[...headers].map((h) => h.join("=")).join("")}`);
}
