//! Puts each node in a network namespace of its own, on one bridge or on a bridge for each zone.
//!
//! A link is cut by giving the sender an unused MAC address for the receiver, so packets are sent and lost
//! without a firewall. Everything is inside the sandbox and needs no cleanup.

use std::io::Write;
use std::path::Path;
use std::process::{Command, Stdio};

use super::delay_line::DelayLine;
use super::{Addresses, Endpoint, NetworkBackend, Throttle};
use crate::Fallible;
use crate::sandbox::run;
use crate::zones::{RACKS, rack_of};

/// The range for network benchmarks; here it exists only inside the sandbox.
const PREFIX: &str = "198.18.0";
const CLIENTS: u32 = 254;
const BRIDGE: &str = "chaos0";

pub struct Namespaces {
    nodes: Vec<u32>,
    delay_lines: Vec<DelayLine>,
}

fn address(endpoint: Endpoint) -> String {
    match endpoint {
        Endpoint::Node(id) => format!("{PREFIX}.{id}"),
        Endpoint::Clients => format!("{PREFIX}.{CLIENTS}"),
    }
}

fn mac_address(endpoint: Endpoint) -> String {
    match endpoint {
        Endpoint::Node(id) => format!("02:00:00:00:00:{id:02x}"),
        Endpoint::Clients => format!("02:00:00:00:00:{CLIENTS:02x}"),
    }
}

/// No interface has this address.
const UNUSED_MAC_ADDRESS: &str = "02:00:00:00:ff:ff";

fn namespace(node: u32) -> String {
    format!("chaos{node}")
}

fn ip_batch(namespace: Option<&str>, lines: &str) -> Fallible<()> {
    let mut command = Command::new("ip");
    if let Some(namespace) = namespace {
        command.args(["-n", namespace]);
    }
    let mut child = command.args(["-batch", "-"]).stdin(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
    let mut stdin = child.stdin.take().ok_or("ip has no standard input")?;
    stdin.write_all(lines.as_bytes())?;
    drop(stdin);
    let output = child.wait_with_output()?;
    if output.status.success() {
        return Ok(());
    }
    Err(format!("ip: {}\ninput:\n{lines}", String::from_utf8_lossy(&output.stderr).trim()).into())
}

impl Namespaces {
    /// Creates the bridge and the namespaces.
    pub fn new(nodes: Vec<u32>) -> Fallible<Self> {
        // The host's directory of namespace names is shared with other programs: hide it.
        std::fs::create_dir_all("/run/netns")?;
        run("mount", &["-t", "tmpfs", "vltava-chaos", "/run/netns"])?;
        let endpoints: Vec<Endpoint> =
            nodes.iter().map(|node| Endpoint::Node(*node)).chain([Endpoint::Clients]).collect();
        let neighbours = |of: Endpoint, device: &str| -> String {
            let others = endpoints.iter().filter(|other| **other != of);
            others.map(|other| neighbour(*other, &mac_address(*other), device)).collect()
        };
        ip_batch(
            None,
            &format!(
                "link add {BRIDGE} address {} type bridge\nlink set {BRIDGE} up\naddr add {}/24 dev {BRIDGE}\n{}",
                mac_address(Endpoint::Clients),
                address(Endpoint::Clients),
                neighbours(Endpoint::Clients, BRIDGE)
            ),
        )?;
        for &node in &nodes {
            let name = namespace(node);
            let endpoint = Endpoint::Node(node);
            ip_batch(
                None,
                &format!(
                    "netns add {name}\nlink add port{node} type veth peer name eth0 address {} netns {name}\n\
                     link set port{node} master {BRIDGE}\nlink set port{node} up\n",
                    mac_address(endpoint)
                ),
            )?;
            ip_batch(
                Some(&name),
                &format!(
                    "link set lo up\nlink set eth0 up\naddr add {}/24 dev eth0\n{}",
                    address(endpoint),
                    neighbours(endpoint, "eth0")
                ),
            )?;
        }
        Ok(Self { nodes, delay_lines: Vec::new() })
    }
}

fn neighbour(to: Endpoint, mac_address: &str, device: &str) -> String {
    format!("neigh replace {} lladdr {mac_address} nud permanent dev {device}\n", address(to))
}

fn set_qdisc(namespace: Option<&str>, device: &str, throttle: Option<Throttle>) -> Fallible<()> {
    let rate;
    let mut args = match namespace {
        Some(namespace) => vec!["-n", namespace],
        None => vec![],
    };
    match throttle {
        Some(throttle) => {
            rate = format!("{}bps", throttle.bytes_per_second);
            args.extend(["qdisc", "replace", "dev", device, "root", "tbf", "rate", &rate]);
            args.extend(["burst", "16kb", "latency", "2s"]);
        }
        None => args.extend(["qdisc", "del", "dev", device, "root"]),
    }
    run("tc", &args)
}

impl NetworkBackend for Namespaces {
    fn describe(&self) -> String {
        format!(
            "{} network namespaces on a bridge (cuts in single directions, throttled links that queue; no reordering)",
            self.nodes.len()
        )
    }

    fn addresses(&self, node: u32) -> Addresses {
        let at = |port: u16| format!("{}:{port}", address(Endpoint::Node(node)));
        let both = |port| (at(port), at(port));
        Addresses {
            grpc: both(7092),
            kafka: both(9092),
            controller: both(7093),
            http: at(8092),
            registry: at(8081),
        }
    }

    fn clients_host(&self) -> String {
        address(Endpoint::Clients)
    }

    fn command(&self, node: u32, program: &Path) -> Command {
        let mut command = Command::new("nsenter");
        command.arg(format!("--net=/run/netns/{}", namespace(node))).arg("--").arg(program);
        command
    }

    fn set_link(&mut self, from: Endpoint, to: Endpoint, is_open: bool) -> Fallible<()> {
        let mac_address = if is_open { mac_address(to) } else { UNUSED_MAC_ADDRESS.to_owned() };
        match from {
            Endpoint::Node(node) => ip_batch(Some(&namespace(node)), &neighbour(to, &mac_address, "eth0")),
            Endpoint::Clients => ip_batch(None, &neighbour(to, &mac_address, BRIDGE)),
        }
    }

    fn delay_zones(&mut self, delay_ms: u32, dir: &Path) -> Fallible<()> {
        for rack in RACKS {
            let bridge = format!("zone-{rack}");
            run("ip", &["link", "add", &bridge, "up", "type", "bridge"])?;
            for node in self.nodes.iter().filter(|node| rack_of(**node) == rack) {
                run("ip", &["link", "set", &format!("port{node}"), "master", &bridge])?;
            }
            self.delay_lines.push(DelayLine::start(&bridge, BRIDGE, delay_ms, dir)?);
        }
        Ok(())
    }

    fn throttle(&mut self, node: u32, throttle: Option<Throttle>) -> Fallible<()> {
        set_qdisc(Some(&namespace(node)), "eth0", throttle)?;
        set_qdisc(None, &format!("port{node}"), throttle)
    }
}
