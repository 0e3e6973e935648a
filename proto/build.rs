//! Compiles the `.proto` files with a compiler written in Rust, so that users need no `protoc`.

use std::path::PathBuf;

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let files = [
        "record",
        "common",
        "client",
        "admin",
        "groups",
        "transactions",
        "subscribe",
        "share",
        "dead_letters",
        "schedule",
        "schema_registry",
        "queue",
        "producer",
        "replica",
        "controller",
        "raft",
        "diagnostics",
        "access",
        "condition",
        "activity",
        "backup",
        "remote_store",
        "mirror_admin",
        "healing",
    ]
    .map(|name| format!("proto/vltava/v1/{name}.proto"));
    let files = [&files[..], &["proto/vltava/pubsub/v1/pubsub.proto".to_owned()]].concat();
    for file in &files {
        println!("cargo:rerun-if-changed={file}");
    }
    let descriptors = protox::compile(&files, ["proto"])?;
    let out = PathBuf::from(std::env::var("OUT_DIR")?).join("descriptors.bin");
    std::fs::write(&out, prost::Message::encode_to_vec(&descriptors))?;
    tonic_prost_build::configure()
        .bytes(".")
        .codec_path("crate::codec::SizedCodec")
        // Decoded one record at a time: see `src/plain.rs`.
        .extern_path(".vltava.v1.PlainRecords", "crate::plain::PlainRecords")
        .extern_path(".vltava.pubsub.v1.PublishRequest", "crate::pubsub::PublishRequest")
        .extern_path(".vltava.pubsub.v1.Record", "crate::v1::Record")
        .extern_path(".vltava.pubsub.v1.Header", "crate::v1::Header")
        // Printed without their secrets: see `src/secrets.rs`.
        .skip_debug([".vltava.v1.ScramRecord", ".vltava.v1.LoginSecretRecord"])
        .protoc_arg("--experimental_allow_proto3_optional")
        .compile_fds(descriptors)?;
    Ok(())
}
