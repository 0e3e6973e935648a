// A cluster of `vltava server` processes, which end with this process.
"use strict";
const { execFile, execFileSync, spawn } = require("node:child_process");
const fs = require("node:fs");
const os = require("node:os");
const path = require("node:path");
const { Kafka, logLevel } = require("kafkajs");

const BIN = process.env.VLTAVA_BIN;

/** Tries until `check` neither throws nor returns something falsy, and returns that. */
async function until(what, check, ms = 60_000) {
  const deadline = Date.now() + ms;
  for (;;) {
    let cause;
    try {
      const found = await check();
      if (found) return found;
    } catch (error) {
      cause = error;
    }
    if (Date.now() > deadline) throw new Error(`waited in vain for ${what}`, { cause });
    await new Promise((resolve) => { setTimeout(resolve, 100); });
  }
}

class Cluster {
  folder = fs.mkdtempSync(path.join(os.tmpdir(), "vltava-"));
  children = new Set();

  /** `config` has lines for all nodes. A secured cluster has TLS, logins and access control lists. */
  constructor({ voters = 3, config = "", isSecured = false, hasRegistry = false } = {}) {
    Object.assign(this, { voters, config, isSecured, hasRegistry });
    fs.mkdirSync(this.file("bin"));
    fs.symlinkSync(BIN, this.file("bin/vltava"));
    this.env = { ...process.env, PATH: `${this.file("bin")}:${process.env.PATH}`, HOME: this.folder };
    if (isSecured) {
      execFileSync(BIN, ["security", "init", "--hosts", "127.0.0.1"], { cwd: this.folder, stdio: "ignore" });
      for (const name of ["ca.pem", "node-127.0.0.1.pem"]) fs.copyFileSync(this.file(`vltava-security/${name}`), this.file(name));
      this.config += `\n${fs.readFileSync(this.file("vltava-security/node-127.0.0.1.toml"))}`;
      this.env.VLTAVA_COMMAND_CONFIG = this.file("vltava-security/admin.properties");
    }
    this.control("up");
    process.on("exit", () => {
      this.control("down");
      for (const child of this.children) child.kill("SIGKILL");
      fs.rmSync(this.folder, { recursive: true, force: true, maxRetries: 10 });
    });
    for (const signal of ["SIGINT", "SIGTERM"]) process.on(signal, () => process.exit(1));
  }

  /** The output of `vltava-cluster WORDS`. */
  control(...words) {
    return execFileSync(process.env.VLTAVA_CLUSTER_BIN, ["--dir", this.folder, ...words.map(String)], { env: this.env, encoding: "utf8" }).trim();
  }

  file(name) { return path.join(this.folder, name); }
  address(id, listener) { return this.control("address", listener, id); }
  console(id = 1) { return `${this.isSecured ? "https" : "http"}://${this.address(id, "HTTP")}/`; }
  get ids() { return Array.from({ length: this.voters }, (_, at) => at + 1); }
  log(id) { return fs.readFileSync(this.file(`node${id}.log`), "utf8"); }
  kafka(clientId) { return new Kafka({ clientId, brokers: [this.address(1, "KAFKA")], logLevel: logLevel.NOTHING, requestTimeout: 120_000, retry: { retries: 10 } }); }

  async start() {
    for (const id of this.ids) this.startNode(id);
    await this.healthy();
  }

  healthy() { return until("a healthy cluster", () => this.cli("cluster", "health"), 180_000); }

  /** A node beyond the voters is only a broker. */
  startNode(id, config = this.config) {
    const listeners = this.hasRegistry && id === 1 ? "KAFKA,SCHEMA_REGISTRY" : "KAFKA";
    const properties = `default.replication.factor = ${this.voters}\nlog.journal.file.bytes = "16MiB"\n${config}`;
    this.control("configure", id, "--voters", this.ids.join(), "--listeners", listeners, "--properties", properties);
    this.control("start", id, "--no-wait");
  }

  /** A command that goes on in the background. */
  spawn(words) {
    const child = spawn(BIN, words, { cwd: this.folder, env: { ...this.env, VLTAVA_SERVER: this.servers() }, stdio: "ignore" });
    child.unref();
    this.children.add(child);
    return child;
  }

  servers() { return this.control("address", "GRPC", ...this.ids); }
  pid(id) { return Number(this.control("status").match(new RegExp(`^${id} (\\d+)`, "m"))[1]); }
  signal(id, signal) { process.kill(this.pid(id), signal); }
  kill(...ids) { this.control("kill", ...ids); }

  /** The output of `vltava WORDS`; fails if the command does. */
  cli(...words) { return this.run(BIN, words, { VLTAVA_SERVER: this.servers() }); }
  async json(...words) { return JSON.parse(await this.cli("--output", "json", ...words)); }

  /** Runs a line as somebody who pastes it. Without `--server` it finds no cluster. */
  shell(line) { return this.run("bash", ["-c", line], { VLTAVA_SERVER: this.address(5, "GRPC") }); }

  run(program, words, env) {
    return new Promise((resolve, reject) => {
      const options = { cwd: this.folder, env: { ...this.env, ...env }, maxBuffer: 1 << 28 };
      execFile(program, words, options, (error, output) => (error ? reject(error) : resolve(output || "\n"))).stdin.end();
    });
  }

  async produce(topic, lines) {
    fs.writeFileSync(this.file("lines"), `${lines.join("\n")}\n`);
    await this.cli("produce", "--file", "lines", "--", topic);
  }
}

module.exports = { Cluster, until };
