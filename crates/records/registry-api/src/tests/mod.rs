//! Tests of the API through its router, with a store in memory and the real parsers.

mod access;
mod consistency;
mod deletion;
mod identity;
mod moved_schemas;
mod options;
mod protocol;
mod settings;

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use async_trait::async_trait;
use axum::body::Body;
use axum::http::{HeaderMap, Request};
use bytes::Bytes;
use http_body_util::BodyExt;
use serde_json::{Value, json};
use tower_service::Service;
use vltava_access::ListenerAccess;
use vltava_registry::{Error, ErrorCode, Planner, Registry, Store};
use vltava_schemas::SchemaEngine;

use crate::{ApiOptions, CommandPlanner, router};

/// A follower that catches up only when it is asked to.
#[derive(Default)]
struct MemoryStore {
    leader: tokio::sync::Mutex<Registry>,
    local: Mutex<Option<Arc<Registry>>>,
    is_leader_down: AtomicBool,
    /// Only a confirmation discovers the new leader.
    is_leader_replaced: AtomicBool,
    is_response_lost: AtomicBool,
    is_alter_required: AtomicBool,
    catch_ups: AtomicUsize,
    writes: AtomicUsize,
}

#[async_trait]
impl Store for MemoryStore {
    fn is_alter_required(&self) -> bool {
        self.is_alter_required.load(Ordering::Relaxed)
    }

    fn local(&self) -> Option<Arc<Registry>> {
        self.local.lock().unwrap().clone()
    }

    async fn latest(&self) -> Result<Arc<Registry>, Error> {
        if self.is_leader_replaced.load(Ordering::Relaxed) {
            return Ok(self.local().unwrap());
        }
        self.confirmed().await
    }

    async fn confirmed(&self) -> Result<Arc<Registry>, Error> {
        if self.is_leader_down.load(Ordering::Relaxed) {
            return Err(Error::new(ErrorCode::NO_LEADER, "no leader"));
        }
        self.catch_ups.fetch_add(1, Ordering::Relaxed);
        let registry = Arc::new(self.leader.lock().await.clone());
        *self.local.lock().unwrap() = Some(registry.clone());
        Ok(registry)
    }

    async fn write(&self, command: Bytes) -> Result<Bytes, Error> {
        self.writes.fetch_add(1, Ordering::Relaxed);
        let mut registry = self.leader.lock().await;
        let planner = CommandPlanner::new(Arc::new(SchemaEngine::in_process()));
        let plan = planner.plan(&registry, &command, 1234).await?;
        for record in &plan.records {
            registry.apply(&record.key, record.value.as_deref()).unwrap();
        }
        if self.is_response_lost.swap(false, Ordering::Relaxed) {
            return Err(Error::new(ErrorCode::TIMEOUT, "timed out"));
        }
        Ok(plan.response)
    }
}

#[derive(Clone)]
struct Client {
    store: Arc<MemoryStore>,
    router: axum::Router,
    headers: HeaderMap,
}

struct Reply {
    status: u16,
    headers: HeaderMap,
    body: Value,
}

impl Reply {
    #[track_caller]
    fn ok(self) -> Value {
        assert_eq!(self.status, 200, "{}", self.body);
        self.body
    }

    /// Checks the error's code and shape, and returns its message.
    #[track_caller]
    fn fails(self, code: u32) -> String {
        let message = self.body["message"].as_str().unwrap_or_default();
        assert_eq!(self.body, json!({ "error_code": code, "message": message }));
        let status = if code > 50_001 { "503".to_owned() } else { code.to_string() };
        assert_eq!(self.status.to_string(), status[..3]);
        message.to_owned()
    }
}

impl Client {
    fn new() -> Self {
        Self::with_access(ListenerAccess::open("SCHEMA_REGISTRY"))
    }

    fn with_access(access: ListenerAccess) -> Self {
        let store = Arc::new(MemoryStore::default());
        let router = router(ApiOptions {
            hosts: Some(Vec::new()),
            store: store.clone(),
            engine: Arc::new(SchemaEngine::in_process()),
            access,
            cluster_id: Arc::new(|| Some("cluster".to_owned())),
            observer: Arc::new(|_, _| {}),
        });
        Self { store, router, headers: HeaderMap::new() }
    }

    fn with_header(&self, name: &'static str, value: &str) -> Self {
        let mut client = self.clone();
        client.headers.insert(name, value.parse().unwrap());
        client
    }

    fn extended(&self) -> Self {
        self.with_header("confluent-accept-unknown-properties", "true")
    }

    async fn send(&self, method: &str, url: &str, body: impl Into<Body>) -> Reply {
        let mut request: Request<Body> =
            Request::builder().method(method).uri(url).body(body.into()).unwrap();
        *request.headers_mut() = self.headers.clone();
        let (head, body) = self.router.clone().call(request).await.unwrap().into_parts();
        let bytes = body.collect().await.unwrap().to_bytes();
        let body = serde_json::from_slice(&bytes).unwrap_or_else(|_| String::from_utf8_lossy(&bytes).into());
        Reply { status: head.status.as_u16(), headers: head.headers, body }
    }

    async fn get(&self, url: &str) -> Reply {
        self.send("GET", url, "").await
    }

    async fn delete(&self, url: &str) -> Reply {
        self.send("DELETE", url, "").await
    }

    async fn post(&self, url: &str, body: Value) -> Reply {
        self.send("POST", url, body.to_string()).await
    }

    async fn put(&self, url: &str, body: Value) -> Reply {
        self.send("PUT", url, body.to_string()).await
    }

    async fn register(&self, subject: &str, body: Value) -> Reply {
        self.post(&format!("/subjects/{subject}/versions"), body).await
    }

    /// Stores a version as another registry would have written it.
    async fn inherit(&self, subject: &str, version: u32, value: Value) {
        let key = json!({ "keytype": "SCHEMA", "subject": subject, "version": version }).to_string();
        self.store.leader.lock().await.apply(key.as_bytes(), Some(value.to_string().as_bytes())).unwrap();
    }
}

/// The request body for an Avro record with integer fields. A name that ends in `?` has a default.
fn record(names: &[&str]) -> Value {
    let fields = names.iter().map(|name| match name.strip_suffix('?') {
        Some(name) => json!({ "name": name, "type": "int", "default": 0 }),
        None => json!({ "name": name, "type": "int" }),
    });
    json!({ "schema": json!({ "type": "record", "name": "Item", "fields": fields.collect::<Value>() }).to_string() })
}

/// A record that refers to a [`record`].
fn referrer(subject: &str, version: i32) -> Value {
    json!({
        "schema": r#"{"type":"record","name":"Order","fields":[{"name":"item","type":"Item"}]}"#,
        "references": [{ "name": "Item", "subject": subject, "version": version }],
    })
}

fn with(mut body: Value, fields: Value) -> Value {
    body.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
    body
}
