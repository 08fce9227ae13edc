//! Does for a checkout what `rswarm up` does for a folder.

use client::calls::Client;
use client::stack::{DeployOptions, FoundProject, ImageOptions, Machine, ProjectOptions, Start, prepare};
use model::object::{Follow, FollowedRepository};
use model::spec::{Reading, StackOrigin};
use proto::control::plan_stack_request::Subject;
use proto::control::{DeployStackRequest, PlanStackRequest};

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
    }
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
        ..ProjectOptions::default()
    };
    let found = FoundProject::find(&machine, &project, frontend);
    let mut project = found.and_then(FoundProject::load).map_err(Setback::lasting)?;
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
        ..DeployOptions::default()
    };
    let request = prepare(client, frontend, &mut project, &options).await?;
    let mut request = request.ok_or_else(|| Setback::passing("this node is in no cluster"))?;
    // A commit for other stacks runs no one-time service of this one again.
    if !seen.deployed.is_empty() && changes_nothing(client, frontend, request.clone()).await? {
        drop_starts(&mut request);
    }
    let warnings: Vec<String> = frontend
        .warnings
        .borrow()
        .iter()
        .map(|text| frontend.checkout.without_secrets(text))
        .collect();
    let seen = Follow {
        builds: frontend.built.take().by_inputs,
        warnings,
        ..seen.clone()
    };
    crash::point("follow.before_deploy");
    frontend.follower.deploy(&seen, commit, request).await?;
    crash::point("follow.after_deploy");
    Ok(())
}

fn drop_starts(request: &mut DeployStackRequest) {
    if let Some(starts) = request.stack.as_mut().and_then(|stack| stack.starts.as_mut()) {
        starts.started.clear();
    }
}

async fn changes_nothing(
    client: &Client<Setback>,
    frontend: &CommitFrontend<'_>,
    mut request: DeployStackRequest,
) -> Result<bool, Setback> {
    drop_starts(&mut request);
    frontend.follower.complete(frontend.seen, &mut request)?;
    let question = PlanStackRequest {
        subject: Some(Subject::Deploy(request)),
        ..PlanStackRequest::default()
    };
    Ok(client
        .control()
        .plan_stack(question)
        .await?
        .into_inner()
        .objects
        .is_empty())
}
