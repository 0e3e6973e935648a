//! Runs the scripts in `transcripts/`: what happens to a group, line by line, and below each line what the
//! state machine responds and stores.
//!
//! With `VLTAVA_TRANSCRIPTS=write` the expected output is rewritten: review the diff before you keep it.
//!
//! | line | meaning |
//! |---|---|
//! | `settings delay=0s max=2 retention=5s` | before anything else: `group.initial.rebalance.delay.ms`, `group.max.size` and `group.share.max.size`, `offsets.retention.minutes` |
//! | `join a [instance=i] [protocols=range,sticky] [type=consumer] [session=10s] [rebalance=60s] [old] [skips] [connection=1] [anew]` | client `a` joins, with its id if it was given one; `old`: it does not support `MEMBER_ID_REQUIRED`; `skips`: it supports `skip_assignment`; `anew`: it has forgotten its id |
//! | `sync a [generation=2] [a=0,1 b=2]` | fetches its assignment; a leader supplies all of them |
//! | `heartbeat a [generation=2]`, `leave a`, `leave instance=i` | |
//! | `beat a [epoch=2]` | a heartbeat of the consumer protocol (KIP-848): the first one joins, `epoch=-1` leaves |
//! | `share a [reads=orders,audit] [epoch=2]` | a heartbeat of a share group's member: the first one joins, `epoch=-1` leaves |
//! | `topic orders 4`, `topic orders none` | a topic is created or given partitions; it is deleted |
//! | `commit a orders/0=17 [generation=2]`, `commit - orders/0=17` | as a member, and from outside; `generation=-1`: from outside, with an id; `orders/0=none` deletes it |
//! | `fetch a [generation=2]` | whether it may read the committed offsets |
//! | `offsets`, `describe`, `delete-offsets orders/0`, `delete-group`, `expire` | |
//! | `wait 3s` | time passes |
//! | `restart` | another coordinator loads the group from the stored records |
//! | `topology`, `stream`, `tasks`, `settings standbys=1` | see [`streams`] |

mod streams;

#[allow(dead_code, reason = "it also serves the tests of other groups")]
use std::collections::BTreeMap;
use std::fmt::Write;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use vltava_coordinator::{
    Client, Cluster, Commit, CommitOffset, ConsumerHeartbeat, Context, Coordinator, GroupId, GroupType,
    Heartbeat, Join, Leave, MemberId, MemberStatus, OffsetKey, Output, Protocol, Record, Reply, Settings,
    ShareGroupFact, ShareHeartbeat, Sync, Token,
};
use vltava_model::{Offset, PartitionIndex, Time, TopicPartition};

use crate::common;
use crate::common::Topics;

/// A line of a script, with its `name=value` arguments.
struct Line<'a> {
    verb: &'a str,
    client: &'a str,
    parts: Vec<(&'a str, &'a str)>,
}

impl<'a> Line<'a> {
    fn new(line: &'a str) -> Self {
        let mut words = line.split_whitespace();
        let verb = words.next().expect("a line has words");
        let mut words = words.peekable();
        let client = words.next_if(|word| !word.contains('=')).unwrap_or_default();
        let parts = words.map(|word| word.split_once('=').unwrap_or((word, ""))).collect();
        Self { verb, client, parts }
    }

    fn get(&self, name: &str) -> Option<&'a str> {
        self.parts.iter().find(|(part, _)| *part == name).map(|(_, value)| *value)
    }

    fn number<T: std::str::FromStr>(&self, name: &str) -> Option<T> {
        self.get(name).map(|value| value.parse().unwrap_or_else(|_| panic!("{name}={value} is no number")))
    }

    fn seconds(&self, name: &str) -> Option<Duration> {
        self.get(name).map(seconds)
    }

    /// Parts such as `orders/0=17`.
    fn partitions(&self) -> impl Iterator<Item = (OffsetKey, &'a str)> {
        self.parts.iter().filter_map(|(name, value)| Some((key(name)?, *value)))
    }
}

fn seconds(text: &str) -> Duration {
    let number = text.strip_suffix('s').and_then(|number| number.parse().ok());
    Duration::from_secs_f64(number.unwrap_or_else(|| panic!("{text} is no time such as 3s")))
}

fn key(name: &str) -> Option<OffsetKey> {
    let (topic, partition) = name.split_once('/')?;
    Some(OffsetKey { topic: topic.into(), partition: PartitionIndex::new(partition.parse().ok()?) })
}

/// A coordinator with one group, and its clients.
struct Fixture {
    settings: Arc<Settings>,
    coordinator: Coordinator,
    topics: Topics,
    now: Duration,
    ids: u128,
    /// The client of each token.
    requesters: Vec<String>,
    /// Each client's id.
    members: BTreeMap<String, MemberId>,
    generations: BTreeMap<String, i32>,
    stored: Vec<Record>,
    transcript: String,
    application: streams::Application,
}

const WALL_CLOCK_START_MS: i64 = 1_000_000;

impl Fixture {
    fn new() -> Self {
        let settings = Arc::new(Settings::default());
        Self {
            coordinator: Coordinator::new(settings.clone()),
            settings,
            topics: Topics::default(),
            now: Duration::ZERO,
            ids: 0,
            requesters: Vec::new(),
            members: BTreeMap::new(),
            generations: BTreeMap::new(),
            stored: Vec::new(),
            transcript: String::new(),
            application: streams::Application::default(),
        }
    }

    fn print(&mut self, line: impl std::fmt::Display) {
        writeln!(self.transcript, "  {line}").expect("writing to a string can't fail");
    }

    fn execute<T>(&mut self, action: impl FnOnce(&mut Coordinator, &mut Context, &mut Output) -> T) -> T {
        let mut output = Output::default();
        let ids = &mut self.ids;
        let mut random = || {
            *ids += 1;
            *ids
        };
        let wall_ms = WALL_CLOCK_START_MS + i64::try_from(self.now.as_millis()).expect("scripts are short");
        let mut context = Context { now: Time::new(self.now), wall_ms, random: &mut random, members: 0 };
        let result = action(&mut self.coordinator, &mut context, &mut output);
        for record in output.records {
            self.print(format_args!("store {}", show_record(&record, &self.topics)));
            self.stored.push(record);
        }
        for (token, reply) in output.replies {
            self.on_reply(token, reply);
        }
        result
    }

    fn on_reply(&mut self, token: Token, reply: Reply) {
        let client = self.requesters[usize::try_from(token).expect("tokens are small")].clone();
        let text_line = match reply {
            Reply::Join(Ok(joined)) => {
                self.members.insert(client.clone(), joined.member.clone());
                self.generations.insert(client.clone(), joined.generation);
                let members: Vec<_> = joined.members.iter().map(|member| short_id(&member.member)).collect();
                let skip = if joined.skip_assignment { ", need not assign" } else { "" };
                format!(
                    "joined as {}: generation {}, {} {}, leader {}, members [{}]{skip}",
                    short_id(&joined.member),
                    joined.generation,
                    joined.protocol_type,
                    joined.protocol,
                    short_id(&joined.leader),
                    members.join(" "),
                )
            }
            Reply::Join(Err(refused)) => match refused.member {
                Some(id) => {
                    let text_line = format!("join: {} {}", refused.code, short_id(&id));
                    self.members.insert(client.clone(), id);
                    text_line
                }
                None => format!("join: {}", refused.code),
            },
            Reply::Sync(Ok(synced)) => format!("assigned [{}]", text(&synced.assignment)),
            Reply::Sync(Err(code)) => format!("sync: {code}"),
            Reply::Changed(_) => panic!("no script sends a watch request"),
        };
        self.print(format_args!("{client} {text_line}"));
    }

    fn token(&mut self, client: &str) -> Token {
        self.requesters.push(client.to_owned());
        self.requesters.len() as Token - 1
    }

    fn member(&self, client: &str) -> MemberId {
        self.members.get(client).cloned().unwrap_or_else(|| client.into())
    }

    fn generation(&self, line: &Line) -> i32 {
        line.number("generation").or_else(|| self.generations.get(line.client).copied()).unwrap_or(0)
    }

    fn run(&mut self, line: &Line) {
        let group = GroupId::from("g");
        let instance = line.get("instance").map(Into::into);
        match line.verb {
            "settings" => {
                let settings = Arc::make_mut(&mut self.settings);
                settings.initial_delay = line.seconds("delay").unwrap_or(settings.initial_delay);
                settings.members_max = line.number("max").unwrap_or(settings.members_max);
                settings.share.members_max = line.number("max").unwrap_or(settings.share.members_max);
                settings.streams.initial_delay = settings.initial_delay;
                settings.streams.members_max = settings.members_max;
                settings.streams.standby_replicas = line.number("standbys").unwrap_or(0);
                settings.offsets_retention = line.seconds("retention").unwrap_or(settings.offsets_retention);
                self.coordinator = Coordinator::new(self.settings.clone());
            }
            "wait" => self.wait(seconds(line.client)),
            "restart" => self.restart(),
            "join" => {
                let join = self.join(line, instance);
                let token = self.token(line.client);
                self.execute(|groups, context, output| groups.join(context, token, &group, join, output));
            }
            "sync" => {
                let known = |name: &str| self.members.get(name).cloned();
                let assignments = line.parts.iter().filter_map(|(name, partitions)| {
                    Some((known(name)?, Bytes::copy_from_slice(partitions.as_bytes())))
                });
                let sync = Sync {
                    member: self.member(line.client),
                    instance,
                    generation: self.generation(line),
                    protocol_type: None,
                    protocol: line.get("protocol").map(Into::into),
                    assignments: assignments.collect(),
                };
                let token = self.token(line.client);
                self.execute(|groups, context, output| groups.sync(context, token, &group, sync, output));
            }
            "heartbeat" => {
                let heartbeat = Heartbeat {
                    member: self.member(line.client),
                    instance,
                    generation: self.generation(line),
                };
                let result = self
                    .execute(|groups, context, output| groups.heartbeat(context, &group, &heartbeat, output));
                self.print(result.map_or_else(|code| code.to_string(), |()| "ok".to_owned()));
            }
            "leave" => {
                let member = (!line.client.is_empty()).then(|| self.member(line.client));
                let leave = Leave { member, instance };
                let result =
                    self.execute(|groups, context, output| groups.leave(context, &group, &leave, output));
                self.print(result.map_or_else(|code| code.to_string(), |()| "ok".to_owned()));
            }
            "commit" => {
                let is_member = line.client != "-";
                let offset = |(key, value): (OffsetKey, &str)| CommitOffset {
                    key,
                    topic_id: None,
                    offset: (value != "none").then(|| Offset::new(value.parse().expect("an offset"))),
                    leader_epoch: None,
                    metadata: line.get("metadata").unwrap_or_default().into(),
                };
                let commit = Commit {
                    member: is_member.then(|| self.member(line.client)),
                    instance,
                    generation: is_member.then(|| self.generation(line)),
                    retention: None,
                    offsets: line.partitions().map(offset).collect(),
                };
                let result =
                    self.execute(|groups, context, output| groups.commit(context, &group, commit, output));
                self.print_results(result);
            }
            "fetch" => {
                let checked =
                    self.coordinator.check_fetch(&group, &self.member(line.client), self.generation(line));
                self.print(checked.map_or_else(|code| code.to_string(), |()| "ok".to_owned()));
            }
            "beat" => {
                let heartbeat = self.heartbeat(line);
                let response = self.execute(|groups, context, output| {
                    groups.consumer_heartbeat(context, &group, heartbeat, &|_| true, output)
                });
                let epoch = response.map(|response| response.epoch);
                self.generations.extend(epoch.iter().flatten().map(|epoch| (line.client.to_owned(), *epoch)));
                self.print(match epoch {
                    Ok(Some(epoch)) => format!("epoch {epoch}"),
                    Ok(None) => "left".to_owned(),
                    Err(refusal) => refusal.code.to_string(),
                });
            }
            "share" => self.share_heartbeat(&group, line),
            "topology" => self.application.topology = line.client.to_owned(),
            "stream" => self.streams_heartbeat(&group, line),
            "tasks" => self.describe_tasks(&group),
            "topic" => self.change_topic(line.client.into(), line.parts[0].0.parse().ok()),
            "delete-offsets" => {
                let keys = std::iter::once(line.client).chain(line.parts.iter().map(|(name, _)| *name));
                let keys = keys.filter_map(key).collect();
                let result = self.execute(|groups, _, output| groups.delete_offsets(&group, keys, output));
                self.print_results(result);
            }
            "delete-group" => {
                let result = self.execute(|groups, _, output| groups.delete_group(&group, output));
                self.print(result.map_or_else(|code| code.to_string(), |()| "ok".to_owned()));
            }
            "expire" => {
                self.execute(|groups, context, output| groups.expire(context.wall_ms, |_, _| false, output))
            }
            "offsets" => {
                let shown: Vec<_> = self
                    .coordinator
                    .all_committed(&group)
                    .map(|(key, at)| format!("{}/{}={}", key.topic, key.partition, at.offset))
                    .collect();
                self.print(format_args!("[{}]", shown.join(" ")));
            }
            "describe" => match self.coordinator.describe(&group) {
                None => self.print("no such group"),
                Some(description) if description.group_type == GroupType::Share => {
                    let epoch = description.epochs.expect("a share group has them").group;
                    self.print(format_args!("{} share group, epoch {epoch}", description.state));
                    for member in description.members {
                        let details = member.consumer.expect("a share group's member has them");
                        let partitions = show_partitions(&details.assigned, &self.topics);
                        self.print(format_args!("{}: epoch {} {partitions}", member.member, details.epoch));
                    }
                }
                Some(description) => {
                    self.print(format_args!(
                        "{} {} {}",
                        description.state, description.protocol_type, description.protocol
                    ));
                    for member in &description.members {
                        self.print(format_args!(
                            "{} [{}]",
                            short_id(&member.member),
                            text(&member.assignment)
                        ));
                    }
                }
            },
            verb => panic!("unknown command: {verb}"),
        }
    }

    fn print_results<E: ToString>(&mut self, result: Result<Vec<Result<(), E>>, E>) {
        match result {
            Err(code) => self.print(code.to_string()),
            Ok(results) => {
                let results: Vec<_> = results
                    .into_iter()
                    .map(|one| one.map_or_else(|code| code.to_string(), |()| "ok".into()))
                    .collect();
                self.print(results.join(", "));
            }
        }
    }

    fn join(&self, line: &Line, instance: Option<vltava_coordinator::InstanceId>) -> Join {
        let session_timeout = line.seconds("session").unwrap_or(Duration::from_secs(10));
        let topic = line.get("reads").unwrap_or("orders");
        let mut subscription = vec![0, 0, 0, 0, 0, 1, 0, topic.len() as u8];
        subscription.extend_from_slice(topic.as_bytes());
        let protocol = |name: &str| Protocol { name: name.into(), metadata: subscription.clone().into() };
        Join {
            member: if line.get("anew").is_some() { None } else { self.members.get(line.client).cloned() },
            instance,
            client: Client {
                id: line.client.into(),
                host: "/127.0.0.1".into(),
                connection: line
                    .number("connection")
                    .unwrap_or_else(|| line.client.bytes().map(u64::from).sum()),
            },
            session_timeout,
            rebalance_timeout: Some(line.seconds("rebalance").unwrap_or(Duration::from_secs(60))),
            protocol_type: line.get("type").unwrap_or("consumer").into(),
            protocols: line.get("protocols").unwrap_or("range").split(',').map(protocol).collect(),
            requires_member_id: line.get("old").is_none(),
            supports_skip_assignment: line.get("skips").is_some(),
        }
    }

    fn status(&self, line: &Line) -> MemberStatus {
        match line.number("epoch").or_else(|| self.generations.get(line.client).copied()) {
            None | Some(0) => MemberStatus::Joining,
            Some(-1) => MemberStatus::Leaving,
            Some(-2) => MemberStatus::Pausing,
            Some(epoch) => MemberStatus::Member(epoch),
        }
    }

    fn heartbeat(&self, line: &Line) -> ConsumerHeartbeat {
        let member_status = self.status(line);
        let is_joining = member_status == MemberStatus::Joining;
        ConsumerHeartbeat {
            member: line.client.into(),
            status: member_status,
            instance: None,
            rack: None,
            client: Client { id: line.client.into(), host: "/127.0.0.1".into(), connection: 0 },
            rebalance_timeout: is_joining.then_some(Duration::from_secs(60)),
            topics: is_joining.then(|| vec!["orders".into()]),
            pattern: None,
            assignor: None,
            owned: is_joining.then(Vec::new),
        }
    }

    fn share_heartbeat(&mut self, group: &GroupId, line: &Line) {
        let status = self.status(line);
        let topics = line.get("reads").or((status == MemberStatus::Joining).then_some("orders"));
        let heartbeat = ShareHeartbeat {
            member: line.client.into(),
            status,
            rack: None,
            client: Client { id: line.client.into(), host: "/127.0.0.1".into(), connection: 0 },
            topics: topics.map(|names| names.split(',').map(Into::into).collect()),
        };
        let response =
            self.execute(|groups, context, output| groups.share_heartbeat(context, group, heartbeat, output));
        match response.map(|response| (response.epoch, response.assignment)) {
            Ok((Some(epoch), assignment)) => {
                self.generations.insert(line.client.to_owned(), epoch);
                let partitions = assignment.map(|all| format!(" {}", show_partitions(&all, &self.topics)));
                self.print(format_args!("epoch {epoch}{}", partitions.unwrap_or_default()));
            }
            Ok((None, _)) => {
                self.generations.remove(line.client);
                self.print("left");
            }
            Err(refusal) => self.print(refusal.code),
        }
    }

    fn change_topic(&mut self, name: Arc<str>, partitions: Option<u32>) {
        match partitions {
            Some(partitions) => _ = self.topics.topics.insert(name.clone(), partitions),
            None => _ = self.topics.topics.remove(&name),
        }
        self.coordinator.set_cluster(Arc::new(self.topics.clone()));
        self.execute(|groups, context, output| groups.topics_changed(context, &[name], output));
    }

    fn wait(&mut self, time: Duration) {
        let until = self.now + time;
        while let Some(due) = self.coordinator.next_tick().filter(|due| due.since_start() <= until) {
            self.now = self.now.max(due.since_start());
            let before = self.transcript.len();
            self.execute(|groups, context, output| groups.tick(context, output));
            if self.transcript.len() > before {
                let line = format!("  (at {}s)\n", self.now.as_secs_f64());
                self.transcript.insert_str(before, &line);
            }
        }
        self.now = until;
    }

    fn restart(&mut self) {
        let snapshot = common::stored(&self.coordinator);
        self.coordinator = Coordinator::new(self.settings.clone());
        self.coordinator.set_cluster(Arc::new(self.topics.clone()));
        for record in self.stored.clone() {
            self.coordinator.replay(record);
        }
        // A snapshot equals the replay of all records.
        assert_eq!(common::stored(&self.coordinator), snapshot);
        self.coordinator.begin(Time::new(self.now));
    }
}

/// Strips the leading zeros from an id's number.
fn short_id(id: &MemberId) -> String {
    let (stem, number) = id.as_str().rsplit_once('-').unwrap_or((id.as_str(), ""));
    format!("{stem}-{}", number.trim_start_matches('0'))
}

fn text(bytes: &Bytes) -> &str {
    std::str::from_utf8(bytes).expect("assignments in scripts are text")
}

fn show_partitions(partitions: &[TopicPartition], topics: &Topics) -> String {
    let show = |it: &TopicPartition| {
        format!(
            "{}/{}",
            topics.name(it.topic).expect("no partition of a deleted topic is assigned"),
            it.partition
        )
    };
    format!("[{}]", partitions.iter().map(show).collect::<Vec<_>>().join(" "))
}

fn show_share_fact(fact: &ShareGroupFact, topics: &Topics) -> String {
    match fact {
        ShareGroupFact::Group(Some(epoch)) => format!("epoch {epoch}"),
        ShareGroupFact::Group(None) => "no group".to_owned(),
        ShareGroupFact::Member(id, Some(member)) => format!("{id} reads {}", member.topics.join(",")),
        ShareGroupFact::Member(id, None) => format!("no member {id}"),
        ShareGroupFact::Assignment(id, Some(assignment)) => {
            format!("{id}: epoch {} {}", assignment.epoch, show_partitions(&assignment.partitions, topics))
        }
        ShareGroupFact::Assignment(id, None) => format!("{id}: no assignment"),
        ShareGroupFact::State(partition, state) => {
            let start = match state.as_ref().map(|state| &state.progress) {
                None => "is forgotten".to_owned(),
                Some(None) => "is the last partition".to_owned(),
                Some(Some(progress)) => format!("starts at {}", progress.records.start()),
            };
            format!("{} {start}", show_partitions(&[*partition], topics))
        }
        other => panic!("scripts are about members, not {other:?}"),
    }
}

fn show_record(record: &Record, topics: &Topics) -> String {
    match record {
        Record::Offset { key, value, .. } => {
            let value = value.as_ref().map_or_else(|| "nothing".to_owned(), |at| at.offset.to_string());
            format!("{}/{}={value}", key.topic, key.partition)
        }
        Record::Group { value: None, .. } => "no group".to_owned(),
        Record::Group { value: Some(group), .. } => {
            let members: Vec<_> = group
                .members
                .iter()
                .map(|m| {
                    let departure = if m.session_timeout.is_zero() { "(left)" } else { "" };
                    format!("{}[{}]{departure}", short_id(&m.member), text(&m.assignment))
                })
                .collect();
            format!("generation {}: {}", group.generation, members.join(" "))
        }
        Record::Consumer { fact, .. } => format!("{fact:?}"),
        Record::Share { fact, .. } => show_share_fact(fact, topics),
        Record::Streams { fact, .. } => streams::show_fact(fact),
        Record::PendingOffset { .. } => panic!("there are no transactions here"),
    }
}

/// Runs a script, and returns it with the actual output.
fn run_script(expected: &str) -> String {
    let mut fixture = Fixture::new();
    for line in expected.lines().filter(|line| !line.starts_with("  ")) {
        fixture.transcript.push_str(line);
        fixture.transcript.push('\n');
        if !line.is_empty() && !line.starts_with('#') {
            fixture.run(&Line::new(line));
        }
    }
    fixture.transcript
}

#[expect(clippy::disallowed_methods, reason = "the transcripts are files")]
#[test]
fn transcripts_match() {
    let bug = std::env::var(vltava_model::seeded::VARIABLE).ok();
    vltava_model::seeded::plant(bug.as_deref()).expect("a seeded bug that this build contains");
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/transcripts");
    let writes = std::env::var_os("VLTAVA_TRANSCRIPTS").is_some_and(|mode| mode == "write");
    let mut paths: Vec<_> = std::fs::read_dir(folder)
        .expect("the transcript folder exists")
        .map(|entry| entry.expect("a file").path())
        .collect();
    paths.sort();
    assert!(!paths.is_empty());
    for path in paths {
        let expected = std::fs::read_to_string(&path).expect("a transcript is text");
        let actual = run_script(&expected);
        if writes {
            std::fs::write(&path, actual).expect("the transcript is writable");
        } else {
            let differs = expected.lines().zip(actual.lines()).position(|(was, is)| was != is);
            let at = differs.unwrap_or_else(|| expected.lines().count().min(actual.lines().count()));
            assert!(actual == expected, "{}, line {}: now\n{actual}", path.display(), at + 1);
        }
    }
}
