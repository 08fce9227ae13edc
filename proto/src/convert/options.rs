//! Converts the options of a container, and the configuration of a container without a service, which has them beside its spec.

use model::spec as m;

use super::WireError;
use crate::host::ContainerConfig;
use crate::types as w;

checked_specs! {
    o: m::ContainerOptions, w::HostOptions, in "options"
    write { uts: namespace(o.uts_of_host), cgroupns: namespace(o.cgroups_of_host) }
    read { uts_of_host: o.uts == "host", cgroups_of_host: o.cgroupns == "host" }
    classify { uts, cgroupns };
}

specs! {
    i: m::ImageMount, w::ImageMount;
    d: m::DiskLimits, w::DiskLimits;
    d: m::Device, w::Device;
}

values! {
    m::Seccomp, String: |seccomp| seccomp.as_str().to_owned(), Self::from;
}

checked_values! {
    // A spec omits options that all have their defaults.
    m::ContainerOptions, Option<Box<w::HostOptions>>:
        |options| (*options != Self::default()).then(|| Box::new(options.into())),
        |options, _| options.map_or_else(|| Ok(Self::default()), |options| (*options).try_into());
}

fn namespace(is_of_host: bool) -> String {
    if is_of_host { "host" } else { "" }.to_owned()
}

impl ContainerConfig {
    /// The spec of the container, with its options.
    ///
    /// # Errors
    /// [`WireError`] if a field is malformed.
    pub fn spec(&self) -> Result<m::TaskSpec, WireError> {
        let mut task = self.task.clone().unwrap_or_default();
        // A restart policy of services has no effect here, so clients may leave it out.
        task.restart.get_or_insert_default();
        task.container.get_or_insert_default().options = self.options.clone().map(Box::new);
        task.try_into()
    }

    /// The same configuration with this spec. Its options stand where the daemons of all releases read them.
    #[must_use]
    pub fn with_spec(self, spec: &m::TaskSpec) -> Self {
        let mut task = w::TaskSpec::from(spec);
        let options = task.container.as_mut().and_then(|c| c.options.take());
        Self {
            task: Some(task),
            options: Some(*options.unwrap_or_default()),
            ..self
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_stay_where_the_last_release_has_them() {
        let plain = w::TaskSpec::from(&m::TaskSpec::default());
        assert_eq!(plain.container.as_ref().and_then(|c| c.options.as_ref()), None);
        let stored = ContainerConfig {
            task: Some(plain),
            options: Some(w::HostOptions {
                privileged: true,
                devices: vec![w::Device {
                    host: "/dev/a".into(),
                    container: "/dev/b".into(),
                    access: "r".into(),
                }],
                pid: "container:db".into(),
                ipc: "host".into(),
                uts: "host".into(),
                seccomp: "unconfined".into(),
                memory_swappiness: Some(0),
                links: vec!["db:db".into()],
                ..w::HostOptions::default()
            }),
            ..ContainerConfig::default()
        };
        let spec = stored.spec().unwrap();
        assert_eq!(
            spec.container.options.pid,
            m::SharedNamespace::Container("db".into())
        );
        assert_eq!(ContainerConfig::default().with_spec(&spec), stored);
        assert_eq!(w::TaskSpec::from(&spec).try_into(), Ok(spec));
    }
}
