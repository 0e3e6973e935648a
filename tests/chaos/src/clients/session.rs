//! The protocol of the drivers. Each TCP connection is one client, which is closed with it. A command is a line
//! of words. The driver replies with the events since its last reply, and then with `ok`, `retriable REASON` or
//! `failed REASON`. Values are in Base64, and a negative offset means none.
//!
//! | command | call | events |
//! |---|---|---|
//! | `open TOPIC NAME=VALUE...` | creates a producer if `enable.idempotence` is set, and a consumer of the topic if `group.id` is | |
//! | `assign TOPIC NAME=VALUE...` | creates a consumer of partition 0 from offset 0, outside any group | |
//! | `attach TOPIC NAME=VALUE...` | creates a consumer that has a group's offsets, but does not join it | |
//! | `administer - NAME=VALUE...` | creates Java's admin client, whose commands `routine::admin` lists | |
//! | `strict` | makes `poll` fail for every error that the library returns | |
//! | `send NUMBER TOPIC PARTITION VALUE` | sends a record without waiting | later `delivered NUMBER OFFSET` or `undelivered NUMBER REASON` |
//! | `send-keyed NUMBER TOPIC VALUE` | also uses the value as the key, from which the library chooses the partition | the same |
//! | `overlap-sends` | until `flush`, makes a library that does not batch send several records in one call, and not wait for a call before the next | `unreliable NUMBER` for each, if KafkaJS retried after a leader change |
//! | `flush` | waits for all deliveries | |
//! | `init`, `begin`, `send-offsets PARTITION=OFFSET...`, `commit`, `abort` | the calls of transactions | |
//! | `poll` | polls briefly, and fails only if the consumer can't continue | `record PARTITION OFFSET VALUE`; `rebalanced PARTITION` when one is assigned or revoked |
//! | `commit-offsets PARTITION=OFFSET...` | commits synchronously | |
//! | `fetch-offsets PARTITION...` | fetches the committed offsets | `offset PARTITION OFFSET` |
//! | `rewind` | seeks to the committed offsets after an abort | |
//!
//! The libraries that run only under routine operations implement only the commands of those workloads.

use std::io;
use std::net::Ipv4Addr;

use base64::prelude::{BASE64_STANDARD, Engine};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use vltava_model::Offset;

#[derive(Debug, thiserror::Error)]
pub enum CallError {
    /// The library says that the same call may be repeated.
    #[error("{0}")]
    Retriable(String),
    #[error("{0}")]
    Failed(String),
    /// No fault excuses this.
    #[error("{0}")]
    Violation(String),
}

impl From<io::Error> for CallError {
    fn from(error: io::Error) -> Self {
        Self::Violation(format!("the driver is unreachable: {error}"))
    }
}

pub enum DriverEvent {
    Delivered {
        number: u64,
        offset: Option<Offset>,
    },
    Undelivered {
        number: u64,
        reason: String,
    },
    /// The library may have lost or duplicated the record by its own fault, whatever it has reported.
    Unreliable {
        number: u64,
    },
    Record {
        index: usize,
        offset: Offset,
        value: Vec<u8>,
    },
    Rebalanced {
        index: usize,
    },
    CommittedOffset {
        index: usize,
        offset: Option<Offset>,
    },
    /// A line of the result of an administrator's query.
    Row(Vec<String>),
}

impl DriverEvent {
    fn parse(line: &str) -> Option<Self> {
        let optional = |text: &str| Some(u64::try_from(text.parse::<i64>().ok()?).ok().map(Offset::new));
        Some(match line.split(' ').collect::<Vec<_>>().as_slice() {
            ["delivered", number, offset] => {
                Self::Delivered { number: number.parse().ok()?, offset: optional(offset)? }
            }
            ["undelivered", number, reason @ ..] => {
                Self::Undelivered { number: number.parse().ok()?, reason: reason.join(" ") }
            }
            ["unreliable", number] => Self::Unreliable { number: number.parse().ok()? },
            ["record", index, offset, value] => Self::Record {
                index: index.parse().ok()?,
                offset: Offset::new(offset.parse().ok()?),
                value: BASE64_STANDARD.decode(value).ok()?,
            },
            ["rebalanced", index] => Self::Rebalanced { index: index.parse().ok()? },
            ["offset", index, offset] => {
                Self::CommittedOffset { index: index.parse().ok()?, offset: optional(offset)? }
            }
            ["row", columns @ ..] => Self::Row(columns.iter().map(|column| (*column).to_owned()).collect()),
            _ => return None,
        })
    }
}

pub struct Session(BufReader<TcpStream>);

impl Session {
    pub async fn connect(port: u16) -> io::Result<Self> {
        let stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).await?;
        stream.set_nodelay(true)?;
        Ok(Self(BufReader::new(stream)))
    }

    /// Adds to `events` even if the call fails. There is no timeout: the run notices a client that hangs.
    pub async fn call(&mut self, command: &str, events: &mut Vec<DriverEvent>) -> Result<(), CallError> {
        self.0.write_all(format!("{command}\n").as_bytes()).await?;
        let name = command.split(' ').next().unwrap_or_default();
        while let Some(line) = (&mut self.0).lines().next_line().await? {
            match line.split_once(' ').unwrap_or((&line, "")) {
                ("ok", _) => return Ok(()),
                ("retriable", reason) => return Err(CallError::Retriable(format!("{name}: {reason}"))),
                ("failed", reason) => return Err(CallError::Failed(format!("{name}: {reason}"))),
                _ => match DriverEvent::parse(&line) {
                    Some(event) => events.push(event),
                    None => return Err(CallError::Violation(format!("the driver sent {line:?}"))),
                },
            }
        }
        Err(CallError::Violation(format!("the driver crashed in `{name}`")))
    }
}
