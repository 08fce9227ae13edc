//! Does for a checkout what `rswarm up` does for a folder.

use base64::Engine;
use client::calls::Client;
use client::stack::{
    DeployOptions, FoundProject, ImageOptions, LoadedProject, Machine, ManifestChoices, ProjectOptions,
    StackError, Start, prepare,
};
use deploy::{Converted, ProjectNode, PullPolicy, ReadError};
use model::object::{Follow, FollowedRepository};
use model::spec::{
    CHART_INPUTS_LABEL, Generated, Labels, RANDOM_PARTS_LABEL, Reading, StackOrigin, StackSpec,
};
use prost::Message;
use ring::digest;

use crate::builds::{CommitFrontend, folder_in_checkout};
use crate::checkout::{Checkout, ROOT};
use crate::setback::Setback;

/// A machine that has only the files of the commit and the variables of the record.
fn machine(repository: &FollowedRepository, commit: &str, checkout: &Checkout) -> Machine {
    let folder = folder_in_checkout(&repository.path);
    let mut vars = repository.variables.clone();
    // Otherwise `$PWD/conf` would mount `/conf` of a node.
    vars.insert("PWD".into(), folder.clone());
    Machine {
        origin: StackOrigin::Commit {
            repository: repository.url.clone(),
            reference: repository.reference.clone(),
            path: repository.path.clone(),
            commit: commit.to_owned(),
        },
        folder,
        home: ROOT.into(),
        vars,
        files: Box::new(checkout.clone()),
        renderer: Some(Box::new(checkout.clone())),
    }
}

/// The ways by which a variable reaches a commit.
const WAYS_TO_SET: &str = "set each variable with `rswarm stack follow -e NAME=VALUE`, or commit an env file, encrypted with SOPS if it has passwords";

/// Env files are often kept out of git, so a missing one needs more than its name.
fn check_env_files(machine: &Machine, names: &[String]) -> Result<(), Setback> {
    let is_missing =
        |name: &&String| matches!(machine.files.entry(&machine.path(name)), Err(ReadError::Missing));
    names.iter().find(is_missing).map_or(Ok(()), |name| {
        Err(Setback::lasting(format!("the commit has no {name}, which --env-file names: {WAYS_TO_SET}. `--unset env-file` removes that option")))
    })
}

/// Refuses a commit that has a blank in place of a variable. `up` only warns, but nobody watches this deploy.
fn check_variables(project: &LoadedProject<'_>) -> Result<(), Setback> {
    let names = Vec::from_iter(project.unset_variables().map(String::as_str)).join(", ");
    if names.is_empty() {
        return Ok(());
    }
    Err(Setback::lasting(format!(
        "these variables are not set: {names:.1000}. To go on, {WAYS_TO_SET}. For a blank, write ${{NAME:-}} or `-e NAME=`"
    )))
}

/// Deploys a commit. It blocks while it reads files.
pub(crate) async fn deploy(
    client: &Client<Setback>,
    frontend: &CommitFrontend<'_>,
    repository: &FollowedRepository,
    commit: &str,
) -> Result<(), Setback> {
    let (seen, machine) = (frontend.seen, machine(repository, commit, frontend.checkout));
    let project = ProjectOptions {
        reading: Reading::Compose,
        name: Some(seen.name.clone()),
        files: repository.files.clone(),
        env_files: repository.env_files.clone(),
        profiles: repository.profiles.clone(),
        manifests: ManifestChoices {
            values: repository.values.clone(),
            set: repository.set.clone(),
            skip: repository.skip.clone(),
            host: repository.host.clone(),
            keeps_secrets: repository.keeps_secrets,
            new_secrets: repository.new_secrets.clone(),
        },
        ..ProjectOptions::default()
    };
    check_env_files(&machine, &repository.env_files)?;
    let found = FoundProject::find(&machine, &project, frontend);
    let mut project = found.and_then(FoundProject::load).map_err(Setback::lasting)?;
    check_variables(&project)?;
    let options = DeployOptions {
        images: ImageOptions {
            build: repository.build.then_some(true),
            ..ImageOptions::default()
        },
        prune: repository.prune,
        start: Start::All,
        // Only the plans get this value. For the deploy, the manager takes it from the record.
        change_reading: true,
        change_origin: seen.takes_over(),
        start_empty: seen.starts_empty(),
        ..DeployOptions::default()
    };
    let request = prepare(client, frontend, &mut project, &options).await?;
    let request = request.ok_or_else(|| Setback::passing("this node is in no cluster"))?;
    let prepared = StackSpec::try_from(request.stack.clone().unwrap_or_default())?;
    let mounts = Vec::from_iter(
        prepared
            .services
            .iter()
            .flat_map(|spec| spec.task.mounts().cloned()),
    );
    let mut converted = project
        .convert(ProjectNode::Repository, &mounts)
        .map_err(StackError::Problems)?;
    // Only the conversion reads each `env_file`.
    check_variables(&project)?;
    // Otherwise each commit would seem to change the stack.
    for secret in &mut converted.stack.secrets {
        let is_mixed = secret.labels.remove(RANDOM_PARTS_LABEL).is_some();
        if secret.labels.contains_key(CHART_INPUTS_LABEL)
            || (!is_mixed && Generated::of(&secret.labels) == Some(Generated::Keep))
        {
            secret.data.clear();
        }
    }
    if let Some(error) = frontend.checkout.disk_error() {
        return Err(Setback::passing(format!(
            "read the files of the commit on the leader: {error}"
        )));
    }
    let builds = frontend.built.take().by_inputs;
    let warnings: Vec<String> = frontend
        .warnings
        .borrow()
        .iter()
        .map(|text| frontend.checkout.without_secrets(text))
        .collect();
    let seen = Follow {
        specs: digest_of_specs(&converted, &builds, &prepared),
        builds,
        warnings,
        ..seen.clone()
    };
    crash::point("follow.before_deploy");
    frontend.follower.deploy(&seen, commit, request).await?;
    crash::point("follow.after_deploy");
    Ok(())
}

/// The digest of all that a commit asks for. The prepared stack depends on the running one, so it only gives the images that are always pulled.
fn digest_of_specs(converted: &Converted, builds: &Labels, prepared: &StackSpec) -> String {
    let mut sum = digest::Context::new(&digest::SHA256);
    sum.update(&proto::types::StackSpec::from(&converted.stack).encode_length_delimited_to_vec());
    sum.update(format!("{:?}", (builds, &converted.image_mounts)).as_bytes());
    for spec in &prepared.services {
        let own = converted.images.iter().filter(|image| image.service == spec.name);
        let sources = own.flat_map(|first| std::iter::once(first).chain(&first.companions));
        for (source, image) in sources.zip(spec.task.images()) {
            if source.pull == Some(PullPolicy::Always) {
                sum.update(image.as_bytes());
            }
        }
    }
    base64::engine::general_purpose::STANDARD.encode(sum.finish())
}
