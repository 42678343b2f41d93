// Publishes records over gRPC, and reads them again: node orders.js log.proto [HOST:PORT]
const grpc = require("@grpc/grpc-js");
const loader = require("@grpc/proto-loader");

const [file, address = "127.0.0.1:7420"] = process.argv.slice(2);
const { LogService } = grpc.loadPackageDefinition(loader.loadSync(file, { keepCase: true, defaults: true })).tidewire.log.v1;
const service = new LogService(address, grpc.credentials.createInsecure());

// One record. When the answer comes, the record is on stable storage.
const order = { subject: "orders.new", key: Buffer.from("ann"), value: Buffer.from("order 0") };
service.Produce({ message: order }, (error, { ack } = {}) => {
  if (error) throw error;
  console.log(`${ack.stream}/${ack.partition} offset ${ack.offset}`);

  // Many records. The node acknowledges each of them when it is stored.
  const publish = service.ProduceStream();
  let stored = 0;
  publish.on("data", ({ acks }) => (stored += acks.length));
  publish.on("end", () => {
    console.log(stored, "more");
    read();
  });
  for (let n = 1; n < 1000; n++) publish.write({ messages: [{ ...order, value: Buffer.from(`order ${n}`) }] });
  publish.end();
});

// Read from the first record on. The call goes on with new records until it is cancelled.
function read() {
  const call = service.ConsumeStream();
  let count = 0;
  call.on("data", ({ records }) => {
    count += records.length;
    if (count < 1000) return;
    const last = records.at(-1);
    console.log(last.subject, last.offset.toString(), last.value.toString());
    call.cancel();
    service.close();
  });
  call.on("error", (error) => {
    if (error.code !== grpc.status.CANCELLED) throw error;
  });
  call.write({ filter: "orders.>", start: { first: true } });
}
