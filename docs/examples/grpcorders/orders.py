"""Publishes records over gRPC, and reads them again: orders.py [HOST:PORT]"""

import sys

import grpc
import log_pb2 as log
import log_pb2_grpc

address = sys.argv[1] if len(sys.argv) > 1 else "127.0.0.1:7420"
with grpc.insecure_channel(address) as channel:
    service = log_pb2_grpc.LogServiceStub(channel)

    # One record. When the call returns, the record is on stable storage.
    order = log.Message(subject="orders.new", key=b"ann", value=b"order 0")
    ack = service.Produce(log.ProduceRequest(message=order)).ack
    print(f"{ack.stream}/{ack.partition} offset {ack.offset}")

    # Many records. The node acknowledges each of them when it is stored.
    def orders():
        for n in range(1, 1000):
            yield log.ProduceStreamRequest(messages=[log.Message(subject="orders.new", key=b"ann", value=b"order %d" % n)])

    print(sum(len(response.acks) for response in service.ProduceStream(orders())), "more")

    # Read from the first record on. The call goes on with new records until it is cancelled.
    request = log.ConsumeStreamRequest(filter="orders.>", start=log.Start(first=True))
    call, count = service.ConsumeStream(iter([request])), 0
    for response in call:
        for record in response.records:
            count += 1
        if count == 1000:
            call.cancel()
            break
    print(record.subject, record.offset, record.value.decode())
