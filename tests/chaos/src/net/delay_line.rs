//! Connects two bridges with a delay. It uses VDE's `wirefilter`, because not every kernel has netem.

use std::fs::File;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use crate::Fallible;
use crate::sandbox::run;

/// Its processes and devices end with the sandbox.
pub struct DelayLine {
    /// `wirefilter` exits when its standard input is closed.
    _filter: Child,
}

impl DelayLine {
    /// Delays both directions between a zone's bridge and the core bridge. Its log and socket are put in `dir`.
    pub fn start(zone: &str, core: &str, delay_ms: u32, dir: &Path) -> Fallible<Self> {
        let near = format!("{zone}-near");
        let far = format!("{zone}-far");
        for (tap, bridge) in [(&near, zone), (&far, core)] {
            run("ip", &["tuntap", "add", tap, "mode", "tap"])?;
            run("ip", &["link", "set", tap, "master", bridge, "up"])?;
        }
        let socket = dir.join(zone).display().to_string();
        let log_path = dir.join(format!("{zone}.log"));
        let log = File::create(&log_path)?;
        let switch_args = ["--daemon", "--hub", "--tap", &near, "--sock", &socket];
        if !spawn("vde_switch", &switch_args, &log)?.wait()?.success() {
            return Err(format!("vde_switch failed: {}", std::fs::read_to_string(log_path)?).into());
        }
        let plugs = format!("{socket}:tap://{far}");
        Ok(Self { _filter: spawn("wirefilter", &["-v", &plugs, "-d", &delay_ms.to_string()], &log)? })
    }
}

fn spawn(tool: &str, args: &[&str], log: &File) -> Fallible<Child> {
    let mut command = Command::new(tool);
    command.args(args).stdin(Stdio::piped()).stdout(log.try_clone()?).stderr(log.try_clone()?);
    command.spawn().map_err(|error| {
        format!("can't run {tool}: {error}; run tests/chaos/install, or pass --zone-delay-ms 0").into()
    })
}
