"""Local Apache Kafka brokers in KRaft mode, installed with Maven."""

import os
import random
import signal
import socket
import struct
import subprocess
import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from filelock import FileLock

POM = Path(__file__).parent / "kafka" / "pom.xml"
HOST = "127.0.0.1"
CONTROLLER = "CONTROLLER"
CLUSTER_ID = "integration-tests-0000"  # any 16 bytes in URL-safe base64
# The C1 compiler and the serial collector cut the startup time by a third.
JVM_FLAGS = ("-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xshare:auto")
QUIET_LOG = (
    "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn",
    "-Dorg.slf4j.simpleLogger.showDateTime=true",
    "-Dorg.slf4j.simpleLogger.dateTimeFormat=HH:mm:ss.SSS",
)


class KafkaStartError(RuntimeError):
    """A broker could not be installed or started."""


def broker_jars(pom: Path = POM) -> Path:
    """Return the directory of the broker's jars, running Maven unless it has succeeded since the POM changed.

    Test workers call this at the same time: one runs Maven while the others wait for it.

    Raises:
        KafkaStartError: If Maven fails.
    """
    target = pom.parent / "target"
    # The directory of jars exists as soon as Maven starts to copy, so it does not show that all are there.
    installed = target / ".installed"
    target.mkdir(exist_ok=True)
    with FileLock(target / ".lock"):
        if not installed.exists() or installed.stat().st_mtime < pom.stat().st_mtime:
            result = subprocess.run(
                ["mvn", "-B", "-q", "package"], cwd=pom.parent, capture_output=True, text=True, check=False
            )
            if result.returncode != 0:
                raise KafkaStartError(f"mvn package failed\n{result.stdout[-3000:]}{result.stderr[-3000:]}")
            installed.touch()
    return target / "jars"


def free_ports(count: int) -> list[int]:
    """Return unused ports below the kernel's ephemeral range.

    While a broker is down, an outgoing connection could take its port if that were ephemeral.
    """
    ports: list[int] = []
    for port in random.sample(range(15000, 32000), 17000):
        with socket.socket() as probe:
            try:
                probe.bind((HOST, port))
            except OSError:
                continue
        ports.append(port)
        if len(ports) == count:
            return ports
    raise KafkaStartError("no free port")


def live_brokers(port: int, timeout: float = 1.0) -> int:
    """Return the number of brokers in a Metadata v1 response from ``port``, or 0 if there is no response."""
    body = struct.pack(">hhihi", 3, 1, 1, -1, 0)  # key, version, correlation, no client, no topics
    try:
        with socket.create_connection((HOST, port), timeout) as conn:
            conn.sendall(struct.pack(">i", len(body)) + body)
            reply = conn.recv(12, socket.MSG_WAITALL)  # size, correlation, length of broker list
    except OSError:
        return 0
    return int(struct.unpack(">i", reply[8:])[0]) if len(reply) == 12 else 0


@dataclass
class Broker:
    """One broker process; it keeps its ports and its data across `kill` and `start`."""

    node_id: int
    folder: Path
    ports: Mapping[str, int]
    command: Sequence[str]
    process: subprocess.Popen[bytes] | None = field(default=None, repr=False)

    @property
    def port(self) -> int:
        return next(iter(self.ports.values()))

    @property
    def log(self) -> Path:
        return self.folder / "broker.log"

    @property
    def pid(self) -> int:
        assert self.process is not None, "not started"
        return self.process.pid

    def start(self) -> None:
        with self.log.open("ab") as log:
            self.process = subprocess.Popen(
                [*self.command, "kafka.Kafka", "server.properties"],
                cwd=self.folder,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=subprocess.STDOUT,
                start_new_session=True,  # Keep Ctrl-C from reaching the broker.
            )

    def wait_ready(self, brokers: int, deadline: float) -> None:
        while live_brokers(self.port) < brokers:
            if self.process is None or self.process.poll() is not None:
                raise KafkaStartError(f"broker {self.node_id} exited\n{self.log_tail()}")
            if time.monotonic() > deadline:
                raise KafkaStartError(f"broker {self.node_id} not ready\n{self.log_tail()}")
            time.sleep(0.02)

    def log_tail(self, lines: int = 30) -> str:
        return "\n".join(self.log.read_text(errors="replace").splitlines()[-lines:])

    def pause(self) -> None:
        """Freeze the process, as a long GC pause or a hung disk would."""
        os.kill(self.pid, signal.SIGSTOP)
        # One thread receives the signal. Until it is scheduled, the others keep answering requests.
        os.waitid(os.P_PID, self.pid, os.WSTOPPED | os.WEXITED | os.WNOWAIT)

    def resume(self) -> None:
        os.kill(self.pid, signal.SIGCONT)

    def kill(self) -> None:
        """Send SIGKILL and wait for the process to exit."""
        if self.process is not None:
            self.process.kill()
            self.process.wait()

    def terminate(self) -> None:
        if self.process is not None and self.process.poll() is None:
            self.process.send_signal(signal.SIGCONT)  # A paused process cannot handle SIGTERM.
            self.process.terminate()

    def stop(self, grace: float = 10.0) -> None:
        """Send SIGTERM, then SIGKILL after ``grace`` seconds."""
        if self.process is None:
            return
        self.terminate()
        try:
            self.process.wait(grace)
        except subprocess.TimeoutExpired:
            self.kill()


class KafkaCluster:
    """A context manager that runs a cluster in ``folder``. Every broker is also a KRaft controller.

    ``listeners`` maps listener names to security protocols, and the first also carries inter-broker traffic.
    ``properties`` overrides broker settings.
    """

    def __init__(
        self,
        jars: Path,
        folder: Path,
        brokers: int = 1,
        *,
        listeners: Mapping[str, str] | None = None,
        properties: Mapping[str, str] | None = None,
        scram: Mapping[str, str] | None = None,
        heap: str = "256m",
        java: str = "java",
        jvm_flags: Sequence[str] = JVM_FLAGS,
    ) -> None:
        self.listeners = dict(listeners or {"PLAINTEXT": "PLAINTEXT"})
        self.properties = dict(properties or {})
        self.scram = dict(scram or {})
        command = [java, f"-Xmx{heap}", *jvm_flags, *QUIET_LOG, "-cp", f"{jars.resolve()}/*"]
        names = [*self.listeners, CONTROLLER]
        ports = iter(free_ports(brokers * len(names)))
        self.brokers = [
            Broker(n, folder / f"broker-{n}", {name: next(ports) for name in names}, command)
            for n in range(1, brokers + 1)
        ]

    def bootstrap(self, listener: str | None = None) -> str:
        """Return the ``bootstrap_servers`` of a listener, by default the first."""
        name = listener or next(iter(self.listeners))
        return ",".join(f"{HOST}:{broker.ports[name]}" for broker in self.brokers)

    def settings(self, broker: Broker) -> dict[str, str]:
        first = next(iter(self.listeners))
        count = len(self.brokers)
        replicas, min_in_sync = str(min(3, count)), str(min(2, count))
        protocols = {**self.listeners, CONTROLLER: "PLAINTEXT"}
        return {
            "process.roles": "broker,controller",
            "node.id": str(broker.node_id),
            "listeners": ",".join(f"{name}://{HOST}:{port}" for name, port in broker.ports.items()),
            "listener.security.protocol.map": ",".join(f"{k}:{v}" for k, v in protocols.items()),
            "inter.broker.listener.name": first,
            "controller.listener.names": CONTROLLER,
            "controller.quorum.voters": ",".join(
                f"{voter.node_id}@{HOST}:{voter.ports[CONTROLLER]}" for voter in self.brokers
            ),
            "log.dirs": "data",
            "default.replication.factor": replicas,
            "min.insync.replicas": min_in_sync,
            "offsets.topic.num.partitions": "1",
            "offsets.topic.replication.factor": replicas,
            "transaction.state.log.num.partitions": "1",
            "transaction.state.log.replication.factor": replicas,
            "transaction.state.log.min.isr": min_in_sync,
            "group.initial.rebalance.delay.ms": "0",  # 3 s by default
            "broker.heartbeat.interval.ms": "500",
            "broker.session.timeout.ms": "3000",  # 9 s by default
            "log.cleaner.dedupe.buffer.size": "8388608",  # 128 MiB of heap by default
            "num.io.threads": "4",
            **self.properties,
        }

    def format(self) -> None:
        """Write each broker's settings and its empty, formatted data folder."""
        jobs: list[tuple[Broker, subprocess.Popen[str]]] = []
        for broker in self.brokers:
            broker.folder.mkdir(parents=True, exist_ok=True)
            text = "".join(f"{key}={value}\n" for key, value in self.settings(broker).items())
            (broker.folder / "server.properties").write_text(text)
            arguments = ["format", "-t", CLUSTER_ID, "-c", "server.properties"]
            for name, password in self.scram.items():
                arguments += ["-S", f"SCRAM-SHA-512=[name={name},password={password}]"]
            job = subprocess.Popen(
                [*broker.command, "kafka.tools.StorageTool", *arguments],
                cwd=broker.folder,
                stdout=subprocess.PIPE,
                stderr=subprocess.STDOUT,
                text=True,
            )
            jobs.append((broker, job))
        for broker, job in jobs:
            output, _ = job.communicate()
            if job.returncode != 0:
                raise KafkaStartError(f"format of broker {broker.node_id} failed\n{output}")

    def start(self, timeout: float = 180.0) -> None:
        for broker in self.brokers:
            broker.start()
        self.wait_ready(timeout)

    def wait_ready(self, timeout: float = 180.0) -> None:
        """Wait until every broker sees all the others."""
        deadline = time.monotonic() + timeout
        for broker in self.brokers:
            broker.wait_ready(len(self.brokers), deadline)

    def stop(self, grace: float = 3.0) -> None:
        """Send SIGTERM to all brokers, then SIGKILL after ``grace`` seconds.

        The grace period is short because the last broker would wait 5 s for the lost quorum.
        """
        deadline = time.monotonic() + grace
        for broker in self.brokers:
            broker.terminate()
        for broker in self.brokers:
            broker.stop(max(0.0, deadline - time.monotonic()))

    def __enter__(self) -> KafkaCluster:
        self.format()
        try:
            self.start()
        except BaseException:
            self.stop()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()
