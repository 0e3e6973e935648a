//! Calls of the schema registry's REST API, without TLS or login.

use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::time::Duration;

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
    rest_call_at((Ipv4Addr::LOCALHOST, port).into(), READY, method, path, body)
}

/// Like [`rest_call`]. The timeout applies to connecting, and to each read.
pub fn rest_call_at(
    address: SocketAddr,
    timeout: Duration,
    method: &str,
    path: &str,
    body: &Value,
) -> Result<RestResponse, String> {
    let body = if body.is_null() { String::new() } else { body.to_string() };
    let request = format!(
        "{method} {path} HTTP/1.0\r\nHost: {}\r\nContent-Type: application/json\r\nContent-Length: {}\r\n\r\n{body}",
        address.ip(),
        body.len()
    );
    let response =
        exchange(address, timeout, &request).map_err(|error| format!("{method} {path}: {error}"))?;
    parse(&response).ok_or_else(|| format!("{method} {path}: the response is {response:?}"))
}

fn exchange(address: SocketAddr, timeout: Duration, request: &str) -> io::Result<String> {
    let mut stream = TcpStream::connect_timeout(&address, timeout)?;
    stream.set_read_timeout(Some(timeout))?;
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
