//! Turns the specs of a Swarm into stack files: the way back of the conversion.
//!
//! The files have routes, and the keys that can express a setting of Docker. A caller finds all other settings when it loads a
//! file and compares the result with [`comparable`].

mod declarations;
mod division;
mod equivalence;
mod mapping;
mod mounts;
mod rollout;
mod routes;
mod service;

pub use declarations::{SECRETS_FOLDER, config_path, secret_path};
pub use division::{Division, SwarmSpecs, divide};
pub use equivalence::comparable;

use model::spec::StackSpec;

use declarations::Declarations;
use mapping::YamlMapping;

/// The stack file of a stack from [`divide`], for Swarm's reading. It has no key with its default value.
///
/// The file takes the data of secrets and configs from [`secret_path`] and [`config_path`].
pub fn stack_file(stack: &StackSpec) -> String {
    let mut declarations = Declarations::new(stack);
    let mut services = YamlMapping::default();
    for spec in &stack.services {
        let key = division::service_key(&stack.namespace, &spec.name);
        services = services.always(key, service::service(spec, key, &mut declarations));
    }
    let file = declarations.add_to(YamlMapping::default().with("services", services));
    crate::to_yaml(&mapping::without_variables(file.into()))
}
