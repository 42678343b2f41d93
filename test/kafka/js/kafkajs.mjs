// Produces or consumes with KafkaJS.
import kafkajs from "kafkajs";
import { brokers, codec, group, printRecord, produces, readRecords, sasl, tls, topic, topics } from "./arguments.mjs";

const logCreator = () => ({ log }) => console.error(JSON.stringify(log));
const kafka = new kafkajs.Kafka({ brokers, ssl: tls, sasl, logCreator });

if (produces) {
  const producer = kafka.producer({ idempotent: true, createPartitioner: kafkajs.Partitioners.DefaultPartitioner });
  const compression = { none: kafkajs.CompressionTypes.None, gzip: kafkajs.CompressionTypes.GZIP }[codec];
  await producer.connect();
  await producer.send({ topic, compression, messages: readRecords() });
  await producer.disconnect();
} else {
  const consumer = kafka.consumer({ groupId: group, heartbeatInterval: 100, maxWaitTimeInMs: 500 });
  process.on("SIGTERM", () => consumer.disconnect().then(() => process.exit(0)));
  await consumer.connect();
  await consumer.subscribe({ topics, fromBeginning: true });
  await consumer.run({
    eachMessage: async ({ topic, partition, message }) =>
      printRecord({ ...message, topic, partition, headers: Object.entries(message.headers) }),
  });
}
