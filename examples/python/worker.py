"""Works on the records of a queue, beside any number of others: worker.py SERVERS GROUP TOPIC"""

import queue
import sys
import time
import uuid

import grpc

from cluster import OPTIONS, PAUSE, Cluster, check
from vltava.v1 import queue_pb2, queue_pb2_grpc
from vltava.v1.queue_pb2 import WorkRequest


def work(value: bytes) -> None:
    """What takes longer than the job's `lock_duration_ms` has to send `extend` meanwhile."""
    print(100 // int(value), flush=True)


def answer(job: queue_pb2.Job) -> WorkRequest:
    try:
        work(job.record.value)
    except ValueError as error:  # It would fail again: it becomes a dead letter.
        return WorkRequest(reject=queue_pb2.RejectJob(id=job.id, reason=str(error)))
    except Exception as error:  # It comes again, until its attempts are used up.
        delay_ms = 100 * job.attempt
        return WorkRequest(release=queue_pb2.ReleaseJob(id=job.id, delay_ms=delay_ms, reason=str(error)))
    return WorkRequest(accept=job.id)


def serve(server: str, join: queue_pb2.JoinQueue) -> None:
    """Takes one job at a time, until the stream breaks."""
    requests: queue.SimpleQueue[WorkRequest | None] = queue.SimpleQueue()
    requests.put(WorkRequest(join=join))
    with grpc.insecure_channel(server, OPTIONS) as channel:
        try:
            for response in queue_pb2_grpc.QueueStub(channel).Work(iter(requests.get, None)):
                if response.HasField("job"):
                    requests.put(answer(response.job))
                elif response.result.HasField("error"):
                    print("a job may come again:", response.result.error.message, file=sys.stderr)
        finally:
            requests.put(None)


def main(servers: str, group: str, topic: str) -> None:
    cluster = Cluster(servers)
    join = queue_pb2.JoinQueue(group_id=group, topics=[topic], grant=1, member_id=uuid.uuid4().hex)
    while True:
        try:
            serve(cluster.any_server(), join)
        except grpc.RpcError as error:
            check(error)
        time.sleep(PAUSE)


main(*sys.argv[1:])
