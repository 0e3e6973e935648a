"""Runs a KDC, Vltava and Kafka on loopback. Kerberos uses neither DNS nor the system's files."""

import os
import shutil
import socket
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from programs import PATIENCE, TARGET, Program, soon

DIRECTORY = TARGET / "kerberos"
JARS = TARGET / "java/4.4.0/jars"
VLTAVA = os.environ["VLTAVA_BIN"]
REALM = "VLTAVA.TEST"
SERVICE = "kafka/localhost"
JVM_OPTIONS = ("-Djava.security.krb5.conf=krb5.conf", "-Djava.net.preferIPv4Stack=true")
FIRST_PORT = int(os.environ.get("CLIENTS_PORT", "21880"))
KDC, SECURED, OPEN, GRPC, CONTROLLER, HTTP, KAFKA_SECURED, KAFKA_OPEN, KAFKA_QUORUM = range(FIRST_PORT, FIRST_PORT + 9)


def run(*command: object, text: str = "", status: int | None = 0, **variables: str) -> str:
    """Returns both outputs. With `status=None`, any exit status is accepted."""
    arguments = [str(argument) for argument in command]
    done = subprocess.run(
        arguments, input=text, capture_output=True, text=True, timeout=3 * PATIENCE, env=os.environ | variables
    )
    assert status in (None, done.returncode), f"{arguments}: status {done.returncode}\n{done.stdout}{done.stderr}"
    return done.stdout + done.stderr


def vltava(*arguments: object, status: int | None = 0) -> str:
    return run(VLTAVA, "--server", f"127.0.0.1:{GRPC}", *arguments, status=status)


def write(name: str, text: str) -> str:
    Path(name).write_text("".join(f"{line.strip()}\n" for line in text.splitlines()))
    return name


def jaas(principal: str, keytab: str) -> str:
    options = f'useKeyTab=true storeKey=true keyTab="{keytab}" principal="{principal}@{REALM}"'
    return f"com.sun.security.auth.module.Krb5LoginModule required {options};"


def wait_for_port(program: Program, port: int) -> None:
    def is_open() -> bool:
        program.running()
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", port)) == 0

    soon(f"port {port}", is_open, seconds=3 * PATIENCE)


def add_key(principal: str, keytab: str) -> None:
    """Gives the principal a new key version, and appends it to the keytab."""
    run("kadmin.local", "ktadd", "-k", keytab, principal)


@contextmanager
def realm() -> Iterator[Program]:
    """Changes to a new directory that has a keytab for each principal, and yields the KDC."""
    shutil.rmtree(DIRECTORY, ignore_errors=True)
    DIRECTORY.mkdir(parents=True)
    os.chdir(DIRECTORY)
    config = f"""
        [libdefaults]
        default_realm = {REALM}
        dns_lookup_kdc = false
        dns_lookup_realm = false
        dns_uri_lookup = false
        dns_canonicalize_hostname = false
        rdns = false
        qualify_shortname = ""
        [realms]
        {REALM} = {{
            kdc = 127.0.0.1:{KDC}
            kdc_listen = 127.0.0.1:{KDC}
            kdc_tcp_listen = 127.0.0.1:{KDC}
            database_name = {DIRECTORY}/principals
            key_stash_file = {DIRECTORY}/stash
        }}
        [logging]
        kdc = STDERR"""
    path = str(DIRECTORY / write("krb5.conf", config))
    os.environ.update(KRB5_CONFIG=path, KRB5_KDC_PROFILE=path, KRB5RCACHEDIR=str(DIRECTORY))
    os.environ["KRB5CCNAME"] = f"FILE:{DIRECTORY}/tickets"
    run("kdb5_util", "create", "-s", "-P", "master-password")
    for principal in (SERVICE, "other/localhost", "alice", "Bob/app", "mirror"):
        lifetime = "10 seconds" if principal == "mirror" else "1 hour"
        run("kadmin.local", "addprinc", "-randkey", "-maxlife", lifetime, principal)
        add_key(principal, f"{principal.split('/')[0]}.keytab")
    with Program(Path("kdc.log"), ["krb5kdc", "-n"]) as kdc:
        wait_for_port(kdc, KDC)
        yield kdc


def node_config(name: str, login: str) -> str:
    listeners = {"SECURED": SECURED, "OPEN": OPEN, "GRPC": GRPC, "CONTROLLER": CONTROLLER, "HTTP": HTTP}
    config = f"""
        node.id = 1
        log.dirs = ["{name}-data"]
        controller.quorum.voters = ["1@127.0.0.1:{CONTROLLER}"]
        listeners = {[f"{listener}://127.0.0.1:{port}" for listener, port in listeners.items()]}
        advertised.listeners = ["SECURED://localhost:{SECURED}"]
        listener.security.protocol.map = ["SECURED:SASL_PLAINTEXT", "OPEN:PLAINTEXT"]
        sasl.enabled.mechanisms = ["GSSAPI", "SCRAM-SHA-512"]
        listener.name.secured.gssapi.sasl.jaas.config = '{login}'
        authorizer.class.name = "StandardAuthorizer"
        super.users = "User:ANONYMOUS;User:alice;User:mirror"
        audit.log.allowed.enable = true
        mirror.sources.dir = "." """
    return write(f"{name}.toml", config)


@contextmanager
def node(name: str, *arguments: str, **variables: str) -> Iterator[Program]:
    """Without arguments, it has the default configuration of these tests."""
    arguments = arguments or ("--config", node_config(name, jaas(SERVICE, "kafka.keytab")))
    with Program(Path(f"{name}.log"), [VLTAVA, "server", *arguments], env=os.environ | variables) as program:
        wait_for_port(program, GRPC)
        vltava("topics", "create", "orders", "--partitions", 1, "--replication-factor", 1)
        yield program
        program.running()


def java(name: str, *arguments: object, status: int = 0) -> str:
    return run("java", "-XX:TieredStopAtLevel=1", *JVM_OPTIONS, "-cp", f"{JARS}/*", name, *arguments, status=status)


@contextmanager
def kafka() -> Iterator[None]:
    listeners = f"SASL_PLAINTEXT://localhost:{KAFKA_SECURED},PLAINTEXT://127.0.0.1:{KAFKA_OPEN}"
    config = f"""
        node.id=1
        process.roles=broker,controller
        listeners={listeners},CONTROLLER://127.0.0.1:{KAFKA_QUORUM}
        listener.security.protocol.map=SASL_PLAINTEXT:SASL_PLAINTEXT,PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT
        controller.listener.names=CONTROLLER
        controller.quorum.voters=1@127.0.0.1:{KAFKA_QUORUM}
        log.dirs=kafka-data
        log.cleaner.dedupe.buffer.size=4000000
        sasl.kerberos.service.name=kafka
        listener.name.sasl_plaintext.gssapi.sasl.jaas.config={jaas(SERVICE, "kafka.keytab")}
        connections.max.reauth.ms=5000"""
    path = write("kafka.properties", config)
    java("kafka.tools.StorageTool", "format", "--cluster-id", "kerberos".ljust(22, "A"), "--config", path)
    with Program.java(Path("kafka.log"), JARS, "kafka.Kafka", path, options=JVM_OPTIONS) as program:
        wait_for_port(program, KAFKA_SECURED)
        yield
