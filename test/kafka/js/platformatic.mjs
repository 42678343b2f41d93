// Produces or consumes with @platformatic/kafka.
import { Consumer, Producer, stringDeserializers, stringSerializers } from "@platformatic/kafka";
import { brokers, codec, group, printRecord, produces, readRecords, sasl, tls, topics } from "./arguments.mjs";

const options = { clientId: "platformatic", bootstrapBrokers: brokers, tls, sasl };

if (produces) {
  const producer = new Producer({ ...options, serializers: stringSerializers, idempotent: true, compression: codec });
  await producer.send({ messages: readRecords() });
  await producer.close();
} else {
  const timing = { heartbeatInterval: 100, maxWaitTime: 500 };
  const consumer = new Consumer({ ...options, ...timing, deserializers: stringDeserializers, groupId: group });
  process.on("SIGTERM", () => consumer.close(true).then(() => process.exit(0)));
  for await (const record of await consumer.consume({ topics, mode: "committed", fallbackMode: "earliest" })) {
    printRecord(record);
  }
}
