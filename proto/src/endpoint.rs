//! The address and the text form of an endpoint.

use std::fmt;

use vltava_model::Address;

use crate::v1::Endpoint;

impl Endpoint {
    /// The address to connect to. An invalid port becomes 0, to which no connection succeeds.
    pub fn address(&self) -> Address {
        Address::new(self.host.clone(), u16::try_from(self.port).unwrap_or(0))
    }
}

/// `LISTENER://HOST:PORT`.
impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}://{}", self.listener, self.address())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ipv6_addresses_stand_in_brackets() {
        let endpoint = |host: &str| Endpoint { listener: "GRPC".into(), host: host.into(), port: 7092 };
        assert_eq!(endpoint("::1").to_string(), "GRPC://[::1]:7092");
        assert_eq!(endpoint("broker-1").to_string(), "GRPC://broker-1:7092");
    }
}
