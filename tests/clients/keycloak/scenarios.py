"""Single sign-on with Keycloak. The steps build on each other, and the same applications run through all of them."""

import os
import shutil
import signal
import socket
import subprocess
import sys
import time
from contextlib import ExitStack
from pathlib import Path

import nodes
import provider
from applications import Browser, CommandLine, GrpcClient, KafkaClient, console_proxy
from nodes import attempt, vltava, write
from programs import PATIENCE, PORT, TARGET, equal, soon

DIRECTORY = TARGET / "keycloak/logs"
OUTAGE_WARNING = "cannot read the signing keys"


def health() -> str:
    return " ".join(vltava(f"cluster health --wait --timeout {2 * PATIENCE}").split())


def is_listening(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


def fixed_token(name: str) -> str:
    """A client's config with a token that is issued now, and never renewed."""
    path = Path(write(f"{name}.token", provider.grant("cli")["access_token"])).resolve()
    return write(f"{name}.properties", nodes.client_properties("cli").replace(provider.TOKEN_URL, f"file:{path}"))


def is_refused(config: str) -> bool:
    return "SASL_AUTHENTICATION_FAILED" in attempt("topics list", config).stderr


class Company:
    def __init__(self, stack: ExitStack) -> None:
        for directory in (".", "provider"):
            subprocess.check_output([nodes.VLTAVA, "security", "init", "--hosts", "127.0.0.1", "--dir", directory])
        self.keycloak = provider.Keycloak()
        stack.enter_context(self.keycloak)
        self.keycloak.wait()
        self.nodes = [stack.enter_context(nodes.start(node)) for node in nodes.IDS]
        soon("three brokers", health, lambda text: "brokers: 3 of 3" in text)
        for topic in (*provider.APPLICATIONS, "console"):
            vltava(f"topics create {topic} --partitions 3 --replication-factor 3")
        vltava("configs alter --cluster --add-config sasl.oauthbearer.groups.claim.name=realm_access.roles")
        vltava("acls add --allow Group:billing --producer --consumer --topic * --group * --transactional-id *")
        vltava("acls add --deny Group:external --operation all --topic *")
        stack.enter_context(console_proxy())
        soon("the proxy", lambda: is_listening(provider.CONSOLE_PORT))
        self.browser = Browser(stack)
        self.browser.send("signed-in")
        kafka_clients = [KafkaClient(name, stack) for name in ("java", "librdkafka")]
        self.applications = [*kafka_clients, GrpcClient("grpc"), CommandLine("cli", stack)]
        for application in self.applications:
            application.start()

    def wait_for_readers(self, counts: list[int]) -> None:
        def behind() -> list[str]:
            for application in self.applications:
                application.check()
            return [it.name for it, count in zip(self.applications, counts, strict=True) if len(it.received) < count]

        soon("the applications that lack records", behind, [], 2 * PATIENCE)

    def everyone_works(self, moment: str) -> None:
        self.wait_for_readers([len(application.sent) + 6 for application in self.applications])
        self.browser.send(moment)

    def outlive(self, config: str) -> None:
        """Waits until this token has expired, and with it all earlier ones."""
        vltava("topics list", config)
        soon("the token's expiry", lambda: is_refused(config), seconds=provider.TOKEN_SECONDS + PATIENCE)

    def groups_decide_the_permissions(self) -> None:
        self.everyone_works("started")
        for client, error in (("contractor", "TOPIC_AUTHORIZATION_FAILED"), ("guest", "SASL_AUTHENTICATION_FAILED")):
            config = write(f"{client}.properties", nodes.client_properties(client))
            done = attempt("consume cli --from-beginning --to-end", config)
            assert error in done.stderr and not done.stdout, done

    def applications_outlive_their_tokens_and_the_key(self) -> None:
        last_token = fixed_token("old-key")
        old_key = provider.add_key()
        self.outlive(last_token)
        provider.administer("DELETE", old_key)
        self.everyone_works("rotated")

    def nodes_restart_while_the_provider_is_down(self) -> None:
        # Nobody can renew a token during an outage, so the manual asks for a lifetime above its length.
        last_token = fixed_token("short-lived")
        provider.administer("PUT", "", {"accessTokenLifespan": 3600})
        self.outlive(last_token)
        self.everyone_works("renewed")
        self.keycloak.end()
        assert not is_listening(PORT)
        for number, node in zip(nodes.IDS, self.nodes, strict=True):
            node.end(signal.SIGTERM)
            node.start()
            soon("the warning", health, lambda text: OUTAGE_WARNING in text)
            self.everyone_works(f"restarted-{number}")

    def the_warning_ends_when_the_provider_returns(self) -> None:
        self.keycloak.start()
        self.keycloak.wait()
        soon("the end of the warning", health, lambda text: OUTAGE_WARNING not in text)
        vltava("topics list", "cli.properties")
        self.everyone_works("returned")

    def each_acknowledged_record_is_stored_once(self) -> None:
        for application in self.applications:
            application.is_stopping.set()
            application.writer.result(PATIENCE)
        self.wait_for_readers([len(application.sent) for application in self.applications])
        for application in self.applications:
            equal(f"what {application.name} has read", application.received, set(application.sent))
        for topic, sent in ({it.name: it.sent for it in self.applications} | {"console": self.browser.sent}).items():
            equal(topic, sorted(vltava(f"consume {topic} --from-beginning --to-end").split()), sorted(sent))
            print(f"{topic}: {len(sent)} records")
        # librdkafka only logs a refused login, and tries again.
        assert "SASL authentication error" not in Path("librdkafka.log").read_text()


STEPS = (
    Company.groups_decide_the_permissions,
    Company.applications_outlive_their_tokens_and_the_key,
    Company.nodes_restart_while_the_provider_is_down,
    Company.the_warning_ends_when_the_provider_returns,
    Company.each_acknowledged_record_is_stored_once,
)


def main() -> None:
    # The servers must end with this process.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    shutil.rmtree(DIRECTORY, ignore_errors=True)
    DIRECTORY.mkdir(parents=True)
    os.chdir(DIRECTORY)
    os.environ["VLTAVA_HOME"] = str(DIRECTORY)
    with ExitStack() as stack:
        company = Company(stack)
        for step in STEPS:
            start = time.monotonic()
            step(company)
            print(f"ok: {step.__name__} ({time.monotonic() - start:.0f} s)", flush=True)
    print(f"{len(STEPS)} passed, 0 failed")


if __name__ == "__main__":
    main()
