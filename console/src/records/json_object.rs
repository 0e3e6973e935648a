//! Writes generated structs, which do not implement `Serialize`, as JSON with their fields in a chosen order.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use serde_json::json;
use vltava_model::TopicId;

pub trait ToJson {
    fn to_json(&self) -> String;
}

#[derive(Default)]
pub struct JsonObject {
    members: Vec<String>,
}

impl JsonObject {
    pub fn with(mut self, name: &'static str, value: &(impl ToJson + ?Sized)) -> Self {
        self.members.push(format!("\"{name}\":{}", value.to_json()));
        self
    }
}

impl ToJson for JsonObject {
    fn to_json(&self) -> String {
        format!("{{{}}}", self.members.join(","))
    }
}

/// Implements [`ToJson`] for each struct as an object of the listed fields.
macro_rules! json_objects {
    ($($name:ty { $($field:ident),* })*) => {
        $(impl ToJson for $name {
            fn to_json(&self) -> String {
                JsonObject::default()$(.with(stringify!($field), &self.$field))*.to_json()
            }
        })*
    };
}
pub(super) use json_objects;

macro_rules! json_scalars {
    ($($name:ty),*) => {
        $(impl ToJson for $name {
            fn to_json(&self) -> String {
                json!(self).to_string()
            }
        })*
    };
}
json_scalars!(i8, i16, i32, i64, u16, u32, u64, str, String);

/// Kafka's UUIDs, which in these records are topic ids.
impl ToJson for [u8; 16] {
    fn to_json(&self) -> String {
        TopicId::from_slice(self).filter(|id| id.get() != 0).map(|id| id.to_string()).to_json()
    }
}

impl ToJson for Bytes {
    fn to_json(&self) -> String {
        STANDARD.encode(self).to_json()
    }
}

impl<T: ToJson> ToJson for Option<T> {
    fn to_json(&self) -> String {
        self.as_ref().map_or_else(|| "null".to_owned(), T::to_json)
    }
}

impl<T: ToJson> ToJson for Vec<T> {
    fn to_json(&self) -> String {
        format!("[{}]", self.iter().map(T::to_json).collect::<Vec<_>>().join(","))
    }
}
