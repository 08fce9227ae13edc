//! Converts the merged files to the specs of the manager. All rules are those of `docker stack deploy` unless a comment
//! says otherwise.

mod check;
mod container;
mod context;
mod data;
mod dependencies;
mod job;
mod mount;
mod network;
mod placement;
mod service;
mod update;
mod variables;

pub use context::{Read, StackEnvironment};
pub use dependencies::parse_dependency;
pub use service::IMAGE_LABEL;

pub(crate) use context::absolute;

use model::spec::{CONFIG_MAX, ConfigSpec, SECRET_MAX, SecretSpec, StackSpec};

use crate::compose::ComposeFile;
use crate::problem::Report;
use context::StackContext;
use data::NewData;

pub(crate) fn convert(
    file: &ComposeFile,
    namespace: &str,
    environment: &StackEnvironment<'_>,
    report: &mut Report,
) -> StackSpec {
    let mut stack = StackContext {
        file,
        namespace,
        environment,
        report,
    };
    // The order of these steps is the order of their messages.
    let services: Vec<_> = (file.services.iter())
        .map(|service| service::service(service, &mut stack))
        .collect();
    dependencies::check(&file.services, &services, stack.report);
    let (networks, external_networks) = network::networks(&mut stack);
    let (secrets, external_secrets) = data::objects("secret", &file.secrets, SECRET_MAX, &mut stack);
    let (configs, external_configs) = data::objects("config", &file.configs, CONFIG_MAX, &mut stack);
    let secret = |new: NewData| SecretSpec {
        name: new.name,
        labels: new.labels,
        data: new.data,
        is_template: new.is_template,
        driver: None,
    };
    let config = |new: NewData| ConfigSpec {
        name: new.name,
        labels: new.labels,
        data: new.data,
        is_template: new.is_template,
        driver: None,
    };
    StackSpec {
        namespace: namespace.to_owned(),
        services,
        networks,
        secrets: secrets.into_iter().map(secret).collect(),
        configs: configs.into_iter().map(config).collect(),
        external_networks,
        external_secrets,
        external_configs,
        reading: model::spec::Reading::Swarm,
    }
}
