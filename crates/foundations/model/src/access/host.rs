//! The clients to which an ACL applies: all, those at one address, or those in a subnet (KIP-1276).

use std::net::IpAddr;

use ipnet::IpNet;

use super::acl::ANY;

/// A set of addresses. Equal sets are equal values, however they were written.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct AclHost(Option<IpNet>);

impl AclHost {
    /// Every address.
    pub const ALL: Self = Self(None);

    /// `None` for a host that matches nobody, such as a host name or a malformed subnet.
    pub fn parse(text: &str) -> Option<Self> {
        if text == ANY {
            return Some(Self::ALL);
        }
        let Some((address, length)) = text.split_once('/') else {
            return Some(Self(Some(text.parse::<IpAddr>().ok()?.to_canonical().into())));
        };
        let address: IpAddr = address.parse().ok()?;
        let length: u8 = length.parse().ok()?;
        // A client with an IPv4-mapped address counts as an IPv4 client.
        let mapping_bits = if address == address.to_canonical() { 0 } else { 96 };
        Self::subnet_of(address, length.checked_sub(mapping_bits)?)
    }

    /// Whether the text is meant as a subnet, even if it is malformed.
    pub fn is_subnet(text: &str) -> bool {
        text.contains('/')
    }

    /// The subnet with this prefix length that has the address; `None` if the address is shorter.
    pub fn subnet_of(address: IpAddr, prefix_length: u8) -> Option<Self> {
        Some(Self(Some(IpNet::new(address.to_canonical(), prefix_length).ok()?.trunc())))
    }

    /// `None` for [`Self::ALL`].
    pub fn prefix_length(self) -> Option<u8> {
        self.0.map(|subnet| subnet.prefix_len())
    }

    /// Whether every address of `other` is also one of these.
    pub fn contains(self, other: Self) -> bool {
        self.0.is_none_or(|own| other.0.is_some_and(|other| own.contains(&other)))
    }

    /// Whether the two have an address in common.
    pub fn overlaps(self, other: Self) -> bool {
        self.contains(other) || other.contains(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn host(text: &str) -> AclHost {
        AclHost::parse(text).unwrap()
    }

    #[test]
    fn the_same_addresses_are_equal_however_they_are_written() {
        for (one, other) in [
            ("10.1.2.3/8", "10.0.0.0/8"),
            ("10.0.0.1", "10.0.0.1/32"),
            ("::ffff:10.0.0.0/104", "10.0.0.0/8"),
            ("::ffff:10.0.0.1", "10.0.0.1"),
            ("2001:DB8:0::5/32", "2001:db8::/32"),
        ] {
            assert_eq!(host(one), host(other), "{one}");
        }
    }

    #[test]
    fn anything_else_matches_nobody() {
        for text in ["", "a.example", "a.example/8", "10.0.0.0/33", "10.0.0/8", "10.0.0.0/", "::/129", "*/8"]
        {
            assert_eq!(AclHost::parse(text), None, "{text}");
        }
        assert_eq!(AclHost::parse("::ffff:10.0.0.0/95"), None, "it has both IPv4 and IPv6 addresses");
    }

    #[test]
    fn a_subnet_contains_smaller_ones_of_its_family() {
        assert!(host("*").contains(host("::/0")) && !host("0.0.0.0/0").contains(host("*")));
        assert!(host("10.0.0.0/8").contains(host("10.255.255.255")));
        assert!(!host("10.0.0.0/8").overlaps(host("11.0.0.0")) && !host("::/0").overlaps(host("10.0.0.1")));
        assert!(host("10.1.0.0/16").overlaps(host("10.0.0.0/8")));
    }
}
