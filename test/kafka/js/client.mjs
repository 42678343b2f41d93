// Produces or consumes with KafkaJS. It takes the arguments of kcat that programs_test.go lists.
import { readFileSync } from "node:fs";
import kafkajs from "kafkajs";

const args = process.argv.slice(2);
const after = (flag, n = 1) => args[args.indexOf(flag) + n];
const settings = Object.fromEntries(args.filter((_, i) => args[i - 1] === "-X").map((s) => s.split(/=(.*)/)));
const file = (name) => settings[name] && readFileSync(settings[name]);

const kafka = new kafkajs.Kafka({
  brokers: settings["bootstrap.servers"].split(","),
  ssl: settings["ssl.ca.location"] && { ca: file("ssl.ca.location"), cert: file("ssl.certificate.location"), key: file("ssl.key.location") },
  sasl: settings["sasl.password"] && { mechanism: "plain", username: settings["sasl.username"], password: settings["sasl.password"] },
  logCreator: () => ({ log }) => console.error(JSON.stringify(log)),
});

if (args.includes("-P")) {
  const producer = kafka.producer({ idempotent: true, createPartitioner: kafkajs.Partitioners.DefaultPartitioner });
  const headers = Object.fromEntries([after("-H").split("=")]);
  const messages = readFileSync(0, "utf8").trim().split("\n").map((line) => line.split(" ")).map(([key, value]) => ({ key, value, headers }));
  const compression = { none: kafkajs.CompressionTypes.None, gzip: kafkajs.CompressionTypes.GZIP }[settings["compression.codec"]];
  await producer.connect();
  await producer.send({ topic: after("-t"), compression, messages });
  await producer.disconnect();
} else {
  const consumer = kafka.consumer({ groupId: after("-G"), heartbeatInterval: 100, maxWaitTimeInMs: 500 });
  process.on("SIGTERM", () => consumer.disconnect().then(() => process.exit(0)));
  await consumer.connect();
  await consumer.subscribe({ topic: after("-G", 2), fromBeginning: true });
  await consumer.run({
    eachMessage: async ({ partition, message }) => {
      const headers = Object.entries(message.headers).map(([name, value]) => `${name}=${value}`).join("");
      console.log(`${partition} ${message.offset} ${message.key} ${message.value} ${headers}`);
    },
  });
}
