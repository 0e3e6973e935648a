//! Calls of the schema registry's REST API, without TLS or login.

use std::io::{self, Read, Write};
use std::net::TcpStream;

use serde_json::Value;

use super::{Cluster, READY};

#[derive(Debug)]
pub struct RestResponse {
    pub status: u16,
    pub body: Value,
}

impl Cluster {
    /// [`rest_call`] at a node.
    pub fn rest(&self, id: u32, method: &str, path: &str, body: &Value) -> Result<RestResponse, String> {
        rest_call(self.node(id).registry, method, path, body)
    }
}

/// Sends no body for `Value::Null`. Fails unless the response is JSON.
pub fn rest_call(port: u16, method: &str, path: &str, body: &Value) -> Result<RestResponse, String> {
    let body = if body.is_null() { String::new() } else { body.to_string() };
    let request = format!(
        "{method} {path} HTTP/1.0\r\nHost: 127.0.0.1\r\nContent-Type: application/json\r\nContent-Length: {}\r\n\r\n{body}",
        body.len()
    );
    let response = exchange(port, &request).map_err(|error| format!("{method} {path}: {error}"))?;
    parse(&response).ok_or_else(|| format!("{method} {path}: the response is {response:?}"))
}

fn exchange(port: u16, request: &str) -> io::Result<String> {
    let mut stream = TcpStream::connect(("127.0.0.1", port))?;
    stream.set_read_timeout(Some(READY))?;
    stream.write_all(request.as_bytes())?;
    let mut response = String::new();
    stream.read_to_string(&mut response)?;
    Ok(response)
}

fn parse(response: &str) -> Option<RestResponse> {
    let (head, body) = response.split_once("\r\n\r\n")?;
    Some(RestResponse {
        status: head.split(' ').nth(1)?.parse().ok()?,
        body: serde_json::from_str(body).ok()?,
    })
}
