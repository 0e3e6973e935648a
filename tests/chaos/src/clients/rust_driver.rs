//! The driver of the Rust client. It runs in this process, but speaks the same protocol as the others.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::io;
use std::net::Ipv4Addr;
use std::path::Path;
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use vltava_client::{
    Client, ClientError, ClientOptions, Consumer, ConsumerOptions, Isolation, OffsetReset, Producer,
    ProducerOptions, Record, Security, Subscription, Transaction, TransactionalOptions,
    TransactionalProducer,
};

use crate::Fallible;

const POLL_TIMEOUT: Duration = Duration::from_millis(200);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// Returns the port at which the driver accepts sessions until this program exits.
pub fn start() -> Fallible<u16> {
    let listener = std::net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    listener.set_nonblocking(true)?;
    let port = listener.local_addr()?.port();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    std::thread::spawn(move || runtime.block_on(accept(listener)).expect("the driver accepts sessions"));
    Ok(port)
}

/// A client with TLS. `servers` is comma-separated.
pub fn rust_client(servers: &str, authority: &Path) -> Fallible<Client> {
    let tls = format!("security.protocol=SSL\nssl.truststore.location={}", authority.display());
    let servers = servers.split(',').map(str::to_owned).collect();
    let options = ClientOptions { servers, request_timeout: REQUEST_TIMEOUT };
    Ok(Client::secured(options, Security::from_properties(&tls, Path::new("/"))?)?)
}

async fn accept(listener: std::net::TcpListener) -> io::Result<()> {
    let listener = TcpListener::from_std(listener)?;
    loop {
        let stream = listener.accept().await?.0;
        stream.set_nodelay(true)?;
        tokio::spawn(async move {
            let mut connection = Connection { stream: BufReader::new(stream), events: Vec::new() };
            // The tool closes a session at any time, and reports a driver that closes one itself.
            if let Err(error) = connection.serve().await
                && !error.is::<io::Error>()
            {
                eprintln!("the driver of the Rust client: {error}");
            }
        });
    }
}

struct Command {
    name: String,
    args: Vec<String>,
}

impl Command {
    fn record(&self) -> Fallible<Record> {
        let [_, topic, value] = self.args.as_slice() else { return Err(self.unknown()) };
        let value = BASE64_STANDARD.decode(value)?;
        Ok(Record::new(topic).key(value.clone()).value(value))
    }

    fn unknown(&self) -> Box<dyn std::error::Error + Send + Sync> {
        format!("unknown command: {} {:?}", self.name, self.args).into()
    }
}

struct Connection {
    stream: BufReader<TcpStream>,
    events: Vec<String>,
}

impl Connection {
    async fn receive(&mut self) -> io::Result<Command> {
        let line = (&mut self.stream).lines().next_line().await?.ok_or(io::ErrorKind::UnexpectedEof)?;
        let mut words = line.split(' ').map(str::to_owned);
        Ok(Command { name: words.next().unwrap_or_default(), args: words.collect() })
    }

    async fn reply<T>(&mut self, result: Result<T, impl Display>) -> io::Result<Option<T>> {
        self.events.push(result.as_ref().map_or_else(|error| format!("failed {error}"), |_| "ok".to_owned()));
        let lines: String = self.events.drain(..).map(|line| line.replace('\n', " ") + "\n").collect();
        self.stream.write_all(lines.as_bytes()).await?;
        Ok(result.ok())
    }

    async fn reply_ok(&mut self) -> io::Result<()> {
        self.reply(Ok::<(), ClientError>(())).await.map(drop)
    }

    async fn serve(&mut self) -> Fallible<()> {
        let open = self.receive().await?;
        let topic = open.args.first().filter(|_| open.name == "open").ok_or_else(|| open.unknown())?;
        let config: BTreeMap<&str, &str> = open.args.iter().filter_map(|pair| pair.split_once('=')).collect();
        let client = rust_client(config["bootstrap.servers"], Path::new(config["ssl.ca.location"]))?;
        if let Some(group) = config.get("group.id") {
            let options = ConsumerOptions { offset_reset: OffsetReset::Earliest, ..Default::default() };
            let is_read_committed = config.get("isolation.level") == Some(&"read_committed");
            let isolation = if is_read_committed { Isolation::ReadCommitted } else { Isolation::default() };
            let mut consumer = Consumer::new(client, options).with_isolation(isolation);
            self.reply(consumer.subscribe(Subscription::new(*group, [topic]).manual_commits())).await?;
            self.consume(consumer).await
        } else if let Some(id) = config.get("transactional.id") {
            let created = TransactionalProducer::new(client, TransactionalOptions::new(*id)).await;
            match self.reply(created).await? {
                Some(producer) => self.transact(producer).await,
                None => Ok(()),
            }
        } else {
            self.reply_ok().await?;
            self.produce(Producer::new(client, ProducerOptions::default())).await
        }
    }

    async fn produce(&mut self, producer: Producer) -> Fallible<()> {
        let mut deliveries = BTreeMap::new();
        loop {
            let command = self.receive().await?;
            match command.name.as_str() {
                "send-keyed" => {
                    let sent = producer.send(command.record()?).await;
                    self.reply(sent.map(|delivery| deliveries.insert(command.args[0].clone(), delivery)))
                        .await?;
                }
                "flush" => {
                    for (number, delivery) in std::mem::take(&mut deliveries) {
                        self.events.push(match delivery.await.map(|written| written.offset) {
                            Ok(Some(offset)) => format!("delivered {number} {offset}"),
                            Ok(None) => format!("delivered {number} -1"),
                            Err(error) => format!("undelivered {number} {error}"),
                        });
                    }
                    self.reply_ok().await?;
                }
                _ => return Err(command.unknown()),
            }
        }
    }

    async fn transact(&mut self, mut producer: TransactionalProducer) -> Fallible<()> {
        loop {
            let command = self.receive().await?;
            match command.name.as_str() {
                "init" => self.reply_ok().await?,
                "begin" => {
                    if let Some(transaction) = self.reply(producer.begin().await).await? {
                        self.run_transaction(transaction).await?;
                    }
                }
                _ => return Err(command.unknown()),
            }
        }
    }

    async fn run_transaction(&mut self, mut transaction: Transaction<'_>) -> Fallible<()> {
        let ended = loop {
            let command = self.receive().await?;
            match command.name.as_str() {
                "send-keyed" => {
                    let sent = transaction.send(command.record()?).await;
                    // Only the commit reports the outcome of a transaction's records.
                    self.events.extend(sent.is_ok().then(|| format!("delivered {} -1", command.args[0])));
                    self.reply(sent).await?;
                }
                "flush" => self.reply_ok().await?,
                "commit" => break transaction.commit().await,
                "abort" => break transaction.abort().await,
                _ => return Err(command.unknown()),
            }
        };
        self.reply(ended).await?;
        Ok(())
    }

    async fn consume(&mut self, mut consumer: Consumer) -> Fallible<()> {
        loop {
            let command = self.receive().await?;
            let result = match command.name.as_str() {
                "strict" => Ok(()),
                "poll" => consumer.poll(POLL_TIMEOUT).await.map(|records| {
                    for record in records {
                        let value = BASE64_STANDARD.encode(record.value.unwrap_or_default());
                        self.events.push(format!("record {} {} {value}", record.partition, record.offset));
                    }
                }),
                // The consumer's positions are the offsets that the command names.
                "commit-offsets" => consumer.commit().await,
                _ => return Err(command.unknown()),
            };
            self.reply(result).await?;
        }
    }
}
