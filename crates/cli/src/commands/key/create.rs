//! `conclave key create`.

use clap::Args;
use conclave_client::Client;
use conclave_proto::v1::CreateKeyRequest;

use super::show::show_metadata;
use crate::{
    app::App,
    commands::principal::warn_of_unknown_names,
    error::CliError,
    key_arg::parse_alias,
    values::{Pair, tags},
};

#[derive(Debug, Args)]
pub(crate) struct CreateArgs {
    /// An alias for the key, with or without `alias/`.
    #[arg(long, value_parser = parse_alias)]
    alias: Option<String>,
    /// The AWS KMS key spec, such as RSA_2048 or HMAC_256; SYMMETRIC_DEFAULT by default.
    #[arg(long, value_name = "SPEC")]
    spec: Option<String>,
    /// The AWS KMS key usage, such as SIGN_VERIFY. Required except for the default spec.
    #[arg(long, value_name = "USAGE")]
    usage: Option<String>,
    /// Create the key without material, for `key import`.
    #[arg(long)]
    external: bool,
    /// Create a key that `key replicate` can copy to linked domains. Cannot change later.
    #[arg(long)]
    multi_region: bool,
    /// A description of the key.
    #[arg(long, value_name = "TEXT")]
    description: Option<String>,
    /// A tag; repeat for several.
    #[arg(long = "tag", value_name = "NAME=VALUE")]
    tags: Vec<Pair>,
}

pub(super) async fn run(app: &App, client: &Client, args: CreateArgs) -> Result<(), CliError> {
    let request = CreateKeyRequest {
        description: args.description.unwrap_or_default(),
        tags: tags(args.tags),
        alias: args.alias.unwrap_or_default(),
        key_spec: args.spec.unwrap_or_default(),
        key_usage: args.usage.unwrap_or_default(),
        origin: if args.external { "EXTERNAL" } else { "" }.to_owned(),
        multi_region: args.multi_region,
        ..CreateKeyRequest::default()
    };
    let reply = app.wait("creating the key", client.create_key(request)).await?;
    warn_of_unknown_names(app, &reply.value.unknown_names).await;
    show_metadata(app, &reply.map(|response| response.key_metadata))
}
