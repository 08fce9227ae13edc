//! The image or one variable of a service, as a change.

use std::collections::BTreeSet;

use model::spec::{ImageRef, Reading, ServiceSpec, StackSpec};

/// A new value for the image or one variable of a service.
#[derive(Debug, Clone)]
pub struct ServiceSetting {
    /// Name of the variable; absent: the value is an image.
    pub variable: Option<String>,
    /// The value as the tasks get it: `$` has no meaning.
    pub value: String,
}

impl ServiceSetting {
    /// Gives a spec this setting.
    pub fn apply(&self, spec: &mut ServiceSpec) {
        let container = &mut spec.task.container;
        let Some(name) = self.variable.as_deref() else {
            container.image.clone_from(&self.value);
            return;
        };
        let line = format!("{name}={}", self.value);
        match container
            .env
            .iter()
            .rposition(|old| old.split('=').next() == Some(name))
        {
            Some(index) => container.env[index] = line,
            None => container.env.push(line),
        }
    }

    /// The setting as the specs of a stack with this reading have it. A compose project knows no templates, so its `{{` is quoted.
    pub fn stored(&self, reading: Reading) -> Self {
        let mut setting = self.clone();
        if reading == Reading::Compose {
            deploy::quote_templates(&mut setting.value);
        }
        setting
    }

    /// Whether `service` has this setting in `edited`, and all other images and variables are those of `opened`.
    pub(super) fn is_only_change(&self, service: &str, opened: &StackSpec, edited: &StackSpec) -> bool {
        let (setting, mut wanted) = (self.stored(opened.reading), opened.services.clone());
        for spec in wanted.iter_mut().filter(|spec| spec.name == service) {
            setting.apply(spec);
        }
        let settings = |spec: &ServiceSpec| {
            let (image, variables) = (
                ImageRef::parse(&spec.task.container.image),
                spec.task.container.env.clone(),
            );
            (
                image.key(),
                image.digest.map(str::to_owned),
                BTreeSet::from_iter(variables),
                spec.task.companions.clone(),
            )
        };
        wanted
            .iter()
            .map(settings)
            .eq(edited.services.iter().map(settings))
    }
}
