//! Finds a user's groups in the claims of a verified token.

use std::sync::Arc;

use serde_json::{Map, Value};
use vltava_model::access::acl::GROUP_PREFIX;

use super::token::TokenRules;
use crate::principal::Principal;

/// The limit of all groups as a JSON list, so that they fit into the headers of a relayed call.
const GROUPS_BYTES_MAX: usize = 44 << 10;

/// The claim with a user's groups.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct GroupsClaim {
    pub name: Arc<str>,
    /// Whether an ACL denies access to a group, whose name could hide in a string with several.
    pub has_denial: bool,
}

/// Providers join names with one of these, or put a JSON list into a string.
fn is_separator(character: char) -> bool {
    character.is_whitespace() || matches!(character, ',' | ';' | '|' | '[' | '"')
}

/// A session keeps them, because the cluster can choose another claim for groups while it lasts.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Claims {
    /// As JSON, which takes less memory than its values.
    document: Box<[u8]>,
    rules: Box<TokenRules>,
}

impl Claims {
    pub fn new(document: Vec<u8>, rules: &TokenRules) -> Self {
        Self { document: document.into(), rules: Box::new(rules.clone()) }
    }

    /// `None` unless the claim has a name or a list of names. A partial list could lack a group that is denied.
    pub fn groups(&self, claim: &GroupsClaim) -> Option<Vec<Principal>> {
        let claims = serde_json::from_slice(&self.document).ok()?;
        let value = find_claim(&claims, &claim.name)?;
        let names: Vec<&str> = match value {
            Value::Array(names) => names.iter().map(Value::as_str).collect::<Option<_>>()?,
            Value::String(scopes) if ["scope", "scp", &self.rules.scope_claim].contains(&&*claim.name) => {
                scopes.split_whitespace().collect()
            }
            name => vec![name.as_str()?],
        };
        if claim.has_denial && value.is_string() && names.iter().any(|name| name.contains(is_separator)) {
            return None;
        }
        let bytes = serde_json::to_vec(&names).ok()?.len()
            + names.len() * (GROUP_PREFIX.len() + self.rules.prefix.len());
        let groups = names
            .iter()
            .filter(|name| !self.rules.is_foreign(name))
            .map(|name| Principal::group(&format!("{}{name}", self.rules.prefix)));
        (bytes <= GROUPS_BYTES_MAX).then(|| groups.collect())
    }
}

/// Dots separate nested claims, but can also be part of a name, as in `kubernetes.io.namespace`. Like a
/// JSONPath, the path may begin with `$.`.
pub(super) fn find_claim<'a>(claims: &'a Map<String, Value>, path: &str) -> Option<&'a Value> {
    let path = path.strip_prefix("$.").unwrap_or(path);
    claims.get(path).or_else(|| {
        path.rmatch_indices('.')
            .find_map(|(dot, _)| find_claim(claims.get(&path[..dot])?.as_object()?, &path[dot + 1..]))
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn claim_named(name: &str) -> GroupsClaim {
        GroupsClaim { name: name.into(), has_denial: false }
    }

    #[test]
    fn a_string_that_may_hold_several_names_is_no_list_while_a_group_is_denied() {
        let groups = |name: &str, value| {
            let claims = Claims::new(json!({ name: value }).to_string().into(), &TokenRules::default());
            claims.groups(&GroupsClaim { name: name.into(), has_denial: true }).map(|groups| groups.len())
        };
        for joined in ["a,b", "a b", "a;b", "a|b", "a\nb", r#"["a"]"#, "[a]"] {
            assert_eq!(groups("groups", json!(joined)), None, "{joined}");
        }
        assert_eq!(groups("groups", json!("/staff/team-1")), Some(1));
        assert_eq!(groups("groups", json!(["cn=a,ou=b", "c d"])), Some(2));
        assert_eq!((groups("scope", json!("a b")), groups("scope", json!("a,b"))), (Some(2), None));
    }

    #[test]
    fn groups_come_from_a_whole_list_a_name_or_the_scopes() {
        let document = json!({
            "realm": { "roles": ["a", "b c"] }, "kubernetes.io": { "namespace": "d e" }, "scope": "f g",
            "none": [], "mixed": ["a", 1], "long": vec!["a"; 4000],
        });
        let claims = Claims::new(
            document.to_string().into(),
            &TokenRules { prefix: "x:".into(), ..TokenRules::default() },
        );
        for (claim, expected) in [
            ("realm.roles", Some("[Group:x:a, Group:x:b c]")),
            ("kubernetes.io.namespace", Some("[Group:x:d e]")),
            ("scope", Some("[Group:x:f, Group:x:g]")),
            ("$.none", Some("[]")),
            ("absent", None),
            ("realm", None),
            ("mixed", None),
            ("long", None),
        ] {
            assert_eq!(
                claims.groups(&claim_named(claim)).map(|groups| format!("{groups:?}")).as_deref(),
                expected,
                "{claim}"
            );
        }
    }

    #[test]
    fn the_general_issuer_cannot_name_the_groups_of_another() {
        let rules = TokenRules { foreign_prefixes: vec!["x:".into()], ..TokenRules::default() };
        let claims = Claims::new(json!({ "scp": "x:a b" }).to_string().into(), &rules);
        assert_eq!(claims.groups(&claim_named("scp")), Some(vec![Principal::group("b")]));
    }
}
