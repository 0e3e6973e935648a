"""Kerberos on Kafka listeners, and towards a mirror's source."""

import signal
import socket
import struct
import sys
import time
from pathlib import Path

import gssapi
import servers
from programs import PATIENCE, Program, equal, soon
from servers import REALM, SECURED, SERVICE, VLTAVA, add_key, jaas, java, node, run, vltava, write

RULES = "sasl.kerberos.principal.to.local.rules"


def contains(text: str, *parts: str) -> None:
    assert all(part in text for part in parts), f"{parts} are not all in: {text}"


def wait_for_log(program: Program, part: str) -> None:
    soon(f"{part} in {program.log}", program.log.read_text, lambda text: part in text)


def kinit(principal: str) -> None:
    run("kinit", "-kt", f"{principal.split('/')[0]}.keytab", principal)


def kcat(*arguments: str, text: str = "", status: int | None = 0) -> str:
    """Uses the tickets of the last `kinit`."""
    settings = ("security.protocol=SASL_PLAINTEXT", "sasl.kerberos.min.time.before.relogin=0")
    options = [f"-X{setting}" for setting in (*settings, "broker.address.family=v4")]
    return run("kcat", "-b", f"localhost:{SECURED}", *options, *arguments, text=text, status=status)


def client_file(name: str, port: int, lines: str) -> str:
    common = f"bootstrap.servers=localhost:{port}\nsecurity.protocol=SASL_PLAINTEXT\nsasl.kerberos.service.name=kafka"
    return write(f"{name}.properties", f"{common}\n{lines}")


def check(file: str, status: int) -> str:
    return " ".join(run(VLTAVA, "mirror", "check", file, status=status).split())


def first_token(service: str = "kafka") -> tuple[gssapi.SecurityContext, bytes]:
    name = gssapi.Name(f"{service}@localhost", gssapi.NameType.hostbased_service)
    context = gssapi.SecurityContext(name=name, usage="initiate", flags=[gssapi.RequirementFlag.integrity])
    return context, context.step()


def is_admitted(context: gssapi.SecurityContext, token: bytes) -> bool:
    """Authenticates as Sarama does, without a handshake or mutual authentication, and then requests metadata."""
    with socket.create_connection(("127.0.0.1", SECURED), PATIENCE) as connection, connection.makefile("rb") as stream:

        def call(*messages: bytes) -> bytes:
            connection.sendall(b"".join(struct.pack(">i", len(message)) + message for message in messages))
            return stream.read(int.from_bytes(stream.read(4), "big"))

        if not (offer := call(token)):
            return False
        choice = context.wrap(context.unwrap(offer).message, False).message
        equal("correlation id", call(choice, struct.pack(">hhihi", 3, 1, 77, -1, 0))[:4], struct.pack(">i", 77))
        return True


def java_reauthenticates_at_a_node_with_kafkas_configuration(_: Program) -> None:
    ports = {name: getattr(servers, name) for name in ("SECURED", "OPEN", "GRPC", "CONTROLLER", "HTTP")}
    config = f"""
        node.id=1
        process.roles=broker,controller
        log.dirs=java-data
        listeners={",".join(f"{name}://127.0.0.1:{port}" for name, port in ports.items())}
        advertised.listeners=SECURED://localhost:{SECURED},OPEN://127.0.0.1:{servers.OPEN}
        listener.security.protocol.map=SECURED:SASL_PLAINTEXT,OPEN:PLAINTEXT,CONTROLLER:PLAINTEXT
        inter.broker.listener.name=OPEN
        controller.listener.names=CONTROLLER
        controller.quorum.voters=1@127.0.0.1:{servers.CONTROLLER}
        sasl.kerberos.service.name=kafka
        connections.max.reauth.ms=3000
        audit.log.allowed.enable=true"""
    write("jaas.conf", f"KafkaServer {{ {jaas(SERVICE, 'kafka.keytab')} }};")
    variables = {
        "KAFKA_OPTS": "-Djava.security.auth.login.config=jaas.conf",
        "KAFKA_LISTENER_NAME_SECURED_SASL_KERBEROS_PRINCIPAL_TO_LOCAL_RULES": "RULE:[2:$1-$2]/L,DEFAULT",
    }
    with node("java", "--config", write("server.properties", config), **variables) as server:
        file = client_file("java", SECURED, f"sasl.jaas.config={jaas('Bob/app', 'Bob.keytab')}")
        load = ["--topic", "orders", "--num-records", 120, "--throughput", 10, "--record-size", 9]
        output = java("org.apache.kafka.tools.ProducerPerformance", *load, "--command-config", file, "--print-metrics")
        [line] = [line for line in output.splitlines() if ":successful-reauthentication-total:" in line]
        assert float(line.split()[-1]) > 0, line
        wait_for_log(server, "bob-app")
        kinit("alice")
        equal("records", len(kcat("-Cq", "-t", "orders", "-e").split()), 120)


def java_librdkafka_and_a_mirror_authenticate_over_tls(_: Program) -> None:
    run(VLTAVA, "security", "init", "--hosts", "localhost", "--dir", "tls")
    config = Path(servers.node_config("tls", jaas(SERVICE, "kafka.keytab"))).read_text()
    config = config.replace("SASL_PLAINTEXT", "SASL_SSL")
    config += 'listener.name.secured.ssl.keystore.location = "tls/node-localhost.pem"'
    client = f"""
        security.protocol=SASL_SSL
        ssl.truststore.type=PEM
        ssl.truststore.location=tls/ca.pem
        sasl.jaas.config={jaas("alice", "alice.keytab")}"""
    file = client_file("tls", SECURED, client)
    tls = ("-Xsecurity.protocol=SASL_SSL", "-Xssl.ca.location=tls/ca.pem")
    with node("tls", "--config", write("tls.toml", config)):
        load = ["--topic", "orders", "--num-records", 10, "--throughput", -1, "--record-size", 9]
        java("org.apache.kafka.tools.ProducerPerformance", *load, "--command-config", file)
        kinit("alice")
        equal("records", len(kcat(*tls, "-Cq", "-t", "orders", "-e").split()), 10)
        kcat("-L", status=1)
        # ANONYMOUS is a super user here, so this shows that the ticket names the user.
        kinit("Bob/app")
        contains(kcat(*tls, "-L", "-t", "orders"), "Topic authorization failed")
        check(file, 0)


def a_listeners_own_properties_cannot_be_changed_at_run_time(_: Program) -> None:
    with node("static"):
        for name in ("gssapi.sasl.jaas.config", RULES):
            change = ("--broker", 1, "--add-config", f"listener.name.secured.{name}=DEFAULT")
            contains(vltava("configs", "alter", *change, status=1), name, "config file")


def librdkafka_gets_the_user_that_the_current_rules_name(_: Program) -> None:
    with node("rules") as server:
        kinit("alice")
        kcat("-P", "-t", "orders", text="one\n")
        kinit("Bob/app")
        contains(kcat("-L", "-t", "orders"), "Topic authorization failed")
        vltava("configs", "alter", "--cluster", "--add-config", f"{RULES}=RULE:[2:$1](\\QBob\\E)s/Bob/alice/,DEFAULT")
        equal("records", kcat("-Cq", "-t", "orders", "-e"), "one\n")
        vltava("configs", "alter", "--broker", 1, "--add-config", f"{RULES}=RULE:[1:$1]")
        contains(kcat("-L", status=1), "invalid credentials with SASL mechanism GSSAPI")
        wait_for_log(server, f"Bob/app@{REALM}")


def changing_the_rules_needs_the_permission_to_change_acls(_: Program) -> None:
    file = client_file("admin", SECURED, f"sasl.jaas.config={jaas('Bob/app', 'Bob.keytab')}")
    command = "org.apache.kafka.tools.ConfigCommand"
    tool = (command, "--bootstrap-server", f"localhost:{SECURED}", "--command-config", file)
    change = ("--broker", 1, "--alter", "--add-config", f"{RULES}=DEFAULT")
    grant = ("acls", "add", "--allow", "Bob", "--cluster", "--operation")
    with node("admin"):
        vltava(*grant, "alter-configs")
        contains(java(*tool, *change, status=1), "ClusterAuthorizationException")
        vltava(*grant, "alter")
        java(*tool, *change)


def a_listener_follows_its_keytab(_: Program) -> None:
    with node("rotation") as server:
        kinit("alice")
        old_tickets = [first_token(), first_token()]
        add_key(SERVICE, "kafka.keytab")
        kinit("alice")
        assert is_admitted(*first_token()) and is_admitted(*old_tickets[0])
        Path("kafka.keytab").unlink()
        assert not is_admitted(*first_token())
        wait_for_log(server, "cannot read the keytab")
        add_key(SERVICE, "kafka.keytab")
        kinit("alice")
        assert is_admitted(*first_token()) and not is_admitted(*old_tickets[1])


def a_key_may_have_another_version_but_not_another_principal(_: Program) -> None:
    # Keytabs for Active Directory are often written from the password, with a guessed version.
    for principal, version in (("typed/localhost", 3), ("neighbour/localhost", 1)):
        run("kadmin.local", "addprinc", "-pw", "secret", "-kvno", version, principal)
        run("ktutil", text=f"addent -password -p {principal} -k 1 -e aes256-cts\nsecret\nwkt typed.keytab\n")
    with node("version", "--config", servers.node_config("version", jaas("typed/localhost", "typed.keytab"))) as server:
        kinit("alice")
        contains(run("kvno", "typed/localhost"), "kvno = 3")
        assert is_admitted(*first_token("typed"))
        contains(run("kvno", "-k", "typed.keytab", "neighbour/localhost"), "keytab entry valid")
        assert not is_admitted(*first_token("neighbour"))
        wait_for_log(server, f"neighbour/localhost@{REALM}")


def bad_tickets_are_refused_and_explained(_: Program) -> None:
    add_key("other/localhost", "kafka.keytab")
    strict = write("strict.conf", Path("krb5.conf").read_text().replace("rdns", "clockskew = 5\nrdns"))
    with node("refusals", KRB5_CONFIG=strict) as server:
        kinit("alice")
        late = first_token()
        context, token = first_token()
        assert is_admitted(context, token) and not is_admitted(context, token)
        wait_for_log(server, "replay")
        assert not is_admitted(*first_token("other"))
        wait_for_log(server, f"other/localhost@{REALM}")
        for malformed in (token[:20], token[:-1], token[:-9] + bytes(9), b"\x60" * 60_000):
            assert not is_admitted(context, malformed)
        wait_for_log(server, "the token is malformed")
        # An old token looks like one from a client whose clock is behind.
        time.sleep(6)
        assert not is_admitted(*late)
        wait_for_log(server, "Clock skew too great: compare the clocks")
        assert is_admitted(*first_token())


def a_bad_setup_stops_the_start(_: Program) -> None:
    def start(login: str, **variables: str) -> str:
        return run(VLTAVA, "server", "--config", servers.node_config("bad", login), status=2, **variables)

    contains(start(jaas(SERVICE, "missing.keytab")), "missing.keytab", "correct the path")
    contains(start(jaas(SERVICE, ".")), "not a regular file")
    contains(start(jaas(SERVICE, "krb5.conf")), "klist -k")
    contains(start(jaas("kafka/elsewhere", "kafka.keytab")), "kafka/elsewhere", "klist -k")
    contains(start("Krb5LoginModule required;"), "needs a keytab and a principal")
    login = jaas(SERVICE, "kafka.keytab")
    contains(start(login, KRB5_CONFIG=write("bad.conf", "[libdefaults")), "KRB5_CONFIG")
    # The loader finds this empty file first.
    write("libgssapi_krb5.so.2", "")
    contains(start(login, LD_LIBRARY_PATH="."), "install the package libgssapi-krb5-2")
    config = Path(servers.node_config("unused", login)).read_text().replace('"GSSAPI", ', "")
    with node("unused", "--config", write("unused.toml", config), LD_LIBRARY_PATH="."):
        pass


def a_doubtful_setup_gets_warnings(_: Program) -> None:
    config = Path(servers.node_config("copied", jaas(SERVICE, "kafka.keytab"))).read_text()
    copied = write("copied.toml", config.replace("//localhost", "//127.0.0.2"))
    contains(run(VLTAVA, "server", "--check", "--config", copied), "clients request tickets for 127.0.0.2")
    with node("read-only", KRB5RCACHEDIR="missing") as server:
        wait_for_log(server, "missing is not writable")
        kinit("alice")
        assert "invalid credentials" not in kcat("-L", status=1), "Java would give up"
        wait_for_log(server, "rcache2): set KRB5RCACHEDIR")


def mirror_check_takes_each_kind_of_credentials(kdc: Program) -> None:
    def file(principal: str, keytab: str, more: str = "") -> str:
        lines = f"sasl.kerberos.principal={principal}\nsasl.kerberos.keytab={keytab}\n{more}"
        return client_file("check", SECURED, lines)

    with node("check"):
        kinit("alice")
        check(client_file("check", SECURED, ""), 0)
        Path("tickets").rename("moved")
        contains(check(client_file("check", SECURED, ""), 1), "run kinit")
        cached = 'sasl.jaas.config=Krb5LoginModule required useTicketCache=true ticketCache="moved";'
        check(client_file("check", SECURED, cached), 0)
        check(file("alice", "alice.keytab", "sasl.kerberos.kinit.cmd=touch ran"), 0)
        assert not Path("ran").exists() and not Path("tickets").exists()
        contains(check(file("alice", "missing.keytab"), 2), "missing.keytab")
        contains(check(file("nobody", "alice.keytab"), 1), "no key", "nobody", "alice.keytab")
        contains(check(file("alice", "alice.keytab", "sasl.kerberos.service.name=typo"), 1), "typo/localhost")
        contains(check(file("alice", "alice.keytab", "sasl.kerberos.service.name=other"), 1), "ticket was rejected")
        kdc.process.send_signal(signal.SIGSTOP)
        contains(check(file("alice", "alice.keytab", "request.timeout.ms=3000"), 1), "KDC did not respond")
        kdc.process.send_signal(signal.SIGCONT)


def a_mirror_authenticates_at_a_dns_alias(_: Program) -> None:
    alias, canonical = "broker.vltava.test", "machine.vltava.test"
    variables = {
        "LD_PRELOAD": "libnss_wrapper.so",
        "NSS_WRAPPER_HOSTS": write("hosts", f"127.0.0.1 {canonical} {alias} localhost"),
        # By default, the library replaces an alias with the canonical name.
        "KRB5_CONFIG": write("usual.conf", Path("krb5.conf").read_text().replace("dns_canonicalize_hostname", "#")),
    }
    lines = f"bootstrap.servers={alias}:{SECURED}\nsasl.jaas.config={jaas('alice', 'alice.keytab')}"
    file = client_file("alias", SECURED, lines)
    # At first the KDC knows only the canonical name. Once it knows both, the advertised one counts, as in Java.
    for host in (canonical, alias):
        run("kadmin.local", "addprinc", "-randkey", f"kafka/{host}")
        add_key(f"kafka/{host}", f"{host}.keytab")
        config = Path(servers.node_config(host, jaas(f"kafka/{host}", f"{host}.keytab"))).read_text()
        with node(host, "--config", write(f"{host}.toml", config.replace("//localhost", f"//{alias}")), **variables):
            contains(run(VLTAVA, "mirror", "check", file, **variables), "orders")


def a_mirror_of_kafka_outlives_tickets_keys_and_the_kdc(kdc: Program) -> None:
    records: list[str] = []

    def produce(record: str) -> None:
        records.append(record)
        run("kcat", "-P", "-b", f"127.0.0.1:{servers.KAFKA_OPEN}", "-m", PATIENCE, "-t", "events", text=record)

    def wait_for_copy() -> None:
        command = ("kcat", "-Cqe", "-b", f"127.0.0.1:{servers.OPEN}", "-t", "events")
        soon("the copy", lambda: run(*command, status=None).split(), records, 2 * PATIENCE)

    def count_logins() -> int:
        return sum("AS_REQ" in line and "ISSUE" in line for line in kdc.log.read_text().splitlines())

    with servers.kafka(), node("mirror") as server:
        produce("first")
        file = client_file("source", servers.KAFKA_SECURED, f"sasl.jaas.config={jaas('mirror', 'mirror.keytab')}")
        check(file, 0)
        vltava("mirror", "create", "source", "--topics", "events")
        wait_for_copy()

        before = count_logins()
        soon("three renewals", count_logins, lambda count: count >= before + 3)
        assert "Kerberos" not in server.log.read_text(), "a renewal has interrupted the mirror"

        add_key("mirror", "new.keytab")
        Path("new.keytab").rename("mirror.keytab")
        kdc.end()
        soon("the status", lambda: vltava("mirror", "status", "source", status=None), lambda it: "any KDC" in it)
        produce("during-the-outage")
        kdc.start()
        wait_for_copy()
        vltava("mirror", "verify", file)


SCENARIOS = (
    a_bad_setup_stops_the_start,
    a_doubtful_setup_gets_warnings,
    librdkafka_gets_the_user_that_the_current_rules_name,
    a_listener_follows_its_keytab,
    a_key_may_have_another_version_but_not_another_principal,
    bad_tickets_are_refused_and_explained,
    mirror_check_takes_each_kind_of_credentials,
    a_mirror_authenticates_at_a_dns_alias,
    java_reauthenticates_at_a_node_with_kafkas_configuration,
    java_librdkafka_and_a_mirror_authenticate_over_tls,
    a_listeners_own_properties_cannot_be_changed_at_run_time,
    changing_the_rules_needs_the_permission_to_change_acls,
    a_mirror_of_kafka_outlives_tickets_keys_and_the_kdc,
)


def main(parts: list[str]) -> None:
    chosen = [scenario for scenario in SCENARIOS if any(part in scenario.__name__ for part in parts or [""])]
    assert chosen, "no scenario has such a name"
    # The servers must end with this process.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    with servers.realm() as kdc:
        for scenario in chosen:
            start = time.monotonic()
            scenario(kdc)
            print(f"ok: {scenario.__name__} ({time.monotonic() - start:.0f} s)", flush=True)
    print(f"{len(chosen)} passed, 0 failed")


if __name__ == "__main__":
    main(sys.argv[1:])
