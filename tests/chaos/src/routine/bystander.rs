//! Measures how long writes to a topic wait while the operator works on another one.

use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine};
use tokio::time::Instant;

use super::topics::{BYSTANDER, BYSTANDER_PARTITIONS};
use crate::Fallible;
use crate::clients::{DriverEvent, Session};

const WRITE_INTERVAL: Duration = Duration::from_millis(100);

pub struct Bystander(Session);

impl Bystander {
    /// Also writes once, so that no measurement includes a handshake.
    pub async fn connect(java_port: u16, connection: &str) -> Fallible<Self> {
        let mut session = Session::connect(java_port).await?;
        let open = format!("open {BYSTANDER} {connection} client.id={BYSTANDER} enable.idempotence=true");
        session.call(&open, &mut Vec::new()).await?;
        let mut bystander = Self(session);
        bystander.write().await?;
        Ok(bystander)
    }

    async fn write(&mut self) -> Fallible<()> {
        let value = BASE64_STANDARD.encode(BYSTANDER);
        let mut events = Vec::new();
        for index in 0..BYSTANDER_PARTITIONS {
            self.0.call(&format!("send {index} {BYSTANDER} {index} {value}"), &mut events).await?;
        }
        self.0.call("flush", &mut events).await?;
        events.into_iter().try_for_each(|event| match event {
            DriverEvent::Undelivered { reason, .. } => Err(format!("the bystander failed: {reason}").into()),
            _ => Ok(()),
        })
    }

    /// Writes until `is_over`, and returns the longest wait for the acknowledgements.
    pub async fn longest_wait(&mut self, is_over: impl Fn() -> bool) -> Fallible<Duration> {
        let mut longest = Duration::ZERO;
        while !is_over() {
            let began = Instant::now();
            self.write().await?;
            longest = longest.max(began.elapsed());
            tokio::time::sleep(WRITE_INTERVAL).await;
        }
        Ok(longest)
    }
}
