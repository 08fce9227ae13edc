//! Secrets, configs, networks and images with the services that use them, and the files of a stack.

use client::users::ObjectUsers;
use maud::{Html as Markup, html};
use model::Timestamp;
use model::access::{Rights, Role};
use model::object::Object;
use model::spec::{ImageRef, StackSource};
use proto::host::Image;

use super::health::HostNames;
use super::paging::PageQuery;
use super::parts::{self, Tone, ago, card, cut, empty, heading, link, path, table};
use super::volume::links;
use super::{PageParts, lists};

/// Puts the tabs below the heading of a list.
fn with_tabs(mut page: PageParts, current: &str) -> PageParts {
    let pages = ["Secrets", "Configs", "Networks", "Images"]
        .map(|title| (title, format!("/{}", title.to_lowercase())));
    page.insert(1, ("tabs", parts::tabs(&pages, current)));
    page
}

/// The services that use an object, and those that still have one of its earlier `versions`.
fn users(object: &Object, versions: &[Object], all: &ObjectUsers) -> Markup {
    let is_earlier = |other: &&Object| {
        !object.is_earlier()
            && other.is_earlier()
            && (other.name(), other.stack()) == (object.name(), object.stack())
    };
    let behind = all.of(versions.iter().filter(is_earlier).map(Object::key));
    html! {
        (links("services", &all.of([object.key()])))
        @if !behind.is_empty() { div { (parts::badge(Tone::Warn, "Earlier version")) " " (links("services", &behind)) } }
    }
}

fn stack(object: &Object) -> Markup {
    html! { @if let Some(stack) = object.stack() { (link("stacks", stack)) } }
}

fn properties(object: &Object) -> String {
    let (mut words, flags) = match object {
        Object::Secret(secret) => (
            Vec::new(),
            vec![
                (secret.spec.is_template, "template"),
                (secret.spec.driver.is_some(), "from a driver"),
            ],
        ),
        Object::Config(config) => (Vec::new(), vec![(config.spec.is_template, "template")]),
        Object::Network(network) => {
            let spec = &network.spec;
            let flags = vec![
                (!spec.driver.is_empty(), spec.driver.as_str()),
                (spec.ingress, "ingress"),
                (spec.internal, "internal"),
                (spec.attachable, "attachable"),
            ];
            (
                Vec::from_iter(network.subnets.iter().map(ToString::to_string)),
                flags,
            )
        }
        _ => return String::new(),
    };
    words.extend(flags.iter().filter(|flag| flag.0).map(|flag| flag.1.to_owned()));
    words.join(", ")
}

/// The list of secrets, configs or networks. `objects` also has their earlier versions.
pub(crate) fn list(
    title: &str,
    objects: Vec<Object>,
    all: &ObjectUsers,
    query: &PageQuery,
    now: Timestamp,
) -> PageParts {
    let (earlier, objects): (Vec<_>, Vec<_>) = objects.into_iter().partition(Object::is_earlier);
    let (list, section) = (
        query.select(objects, |object| object.name().to_owned()),
        title.to_lowercase(),
    );
    let rows = html! { @for object in &list.rows { tr {
        td { (link(&section, object.name())) }
        td { (stack(object)) }
        td.wrap { (users(object, &earlier, all)) }
        td.wrap { (cut(&properties(object))) }
        td { (ago(object.meta().updated_at, now)) }
    } } };
    let rows = table(
        &["Name", "Stack", "In the tasks of", "Properties", "Changed"],
        rows,
    );
    let none = empty(
        &format!("No {section} yet"),
        html! { p { "A stack file declares them under " code { (section) } "." } },
    );
    with_tabs(lists::page(title, query, &list, rows, none), title)
}

/// The page of a secret, config or network. `title` is that of its list.
pub(crate) fn details(
    title: &str,
    (object, versions): (&Object, &[Object]),
    all: &ObjectUsers,
    rights: &Rights,
    now: Timestamp,
) -> Markup {
    let is_file = matches!(object, Object::Secret(_) | Object::Config(_)) && !object.is_earlier();
    let replace = html! { @if is_file && rights.has(Role::Deploy, object.stack()) {
        .actions { a.button href={ (path(&title.to_lowercase(), object.name())) "/replace" } { "Replace" } }
    } };
    let facts = [
        ("ID", html! { span.mono { (object.key().id_text()) } }),
        ("Stack", stack(object)),
        ("In the tasks of", users(object, versions, all)),
        ("Properties", html! { (properties(object)) }),
        (
            "Options",
            html! { @if let Object::Network(network) = object { (parts::labels(network.spec.options.iter())) } },
        ),
        (
            "Labels",
            html! { @if let Some(named) = object.heading() { (parts::labels(named.labels.iter())) } },
        ),
        ("Created", ago(object.meta().created_at, now)),
        ("Changed", ago(object.meta().updated_at, now)),
        (
            "Value",
            html! { @if matches!(object, Object::Secret(_)) { span.muted { "never shown" } } },
        ),
    ];
    html! {
        (heading(&[(title, &format!("/{}", title.to_lowercase()))], object.name(), replace))
        section.card { (parts::facts(&facts)) }
        @if let Object::Config(config) = object { (card("Content", content(&config.spec.data))) }
    }
}

fn content(data: &[u8]) -> Markup {
    match std::str::from_utf8(data) {
        Ok("") => html! { p.muted { "The content is empty, or your role may not read it." } },
        Ok(text) => html! { pre.file tabindex="0" { (text) } },
        Err(_) => html! { p.muted { (parts::counted(data.len(), "byte")) " that are no text." } },
    }
}

fn digest(text: &str) -> Markup {
    html! { span.mono title=(text) { (format!("{:.12}", text.trim_start_matches("sha256:"))) } }
}

/// The images of the services, and links to the images of each node.
pub(crate) fn images(all: &ObjectUsers, hosts: &HostNames, query: &PageQuery) -> PageParts {
    let list = query.select(all.images(), |(image, _)| image.clone());
    let rows = html! { @for (image, users) in &list.rows { tr {
        td.mono.wrap { (cut(ImageRef::shown(image))) }
        td { @if let Some(pinned) = ImageRef::parse(image).digest { (digest(pinned)) } @else { span.muted { "not pinned" } } }
        td.wrap { (links("services", users)) }
    } } };
    let rows = table(&["Image", "Digest", "Services"], rows);
    let mut page = lists::page(
        "Images",
        query,
        &list,
        rows,
        lists::nothing_runs("No service uses an image yet", false),
    );
    let mut by_name = Vec::from_iter(hosts);
    by_name.sort_by_key(|&(_, name)| name);
    let nodes = html! { .actions { @for (id, name) in by_name { a.button href={ (path("nodes", &id.to_string())) "/images" } { (name) } } } };
    page.push((
        "nodes",
        html! { @if !hosts.is_empty() { (card("Images on each node", nodes)) } },
    ));
    with_tabs(page, "Images")
}

/// The images on one node, the newest first.
pub(crate) fn stored_images(
    host: &str,
    mut images: Vec<Image>,
    query: &PageQuery,
    now: Timestamp,
) -> PageParts {
    images.sort_by_key(|image| std::cmp::Reverse(image.created_at_ms));
    let names = |image: &Image| {
        if image.references.is_empty() {
            image.digests.join(", ")
        } else {
            image.references.join(", ")
        }
    };
    let list = query.select(images, names);
    let rows = html! { @for image in &list.rows { tr {
        td.mono.wrap { (cut(&names(image))) }
        td { (digest(&image.id)) }
        td { (ago(Timestamp(image.created_at_ms), now)) }
        td.num { (parts::spaced(&client::volumes::size(image.size_bytes))) }
    } } };
    let (rows, none) = (
        table(&["Image", "ID", "Created", ">Size"], rows),
        empty("No images to show", html! {}),
    );
    with_tabs(
        lists::page(&format!("Images on {host}"), query, &list, rows, none),
        "Images",
    )
}

/// The files and variables of a stack. `is_changed`: commands have changed its services since.
pub(crate) fn source(stack: &str, source: &StackSource, is_changed: bool) -> Markup {
    let edit = html! { .actions { a.button href={ "/deploy?stack=" (parts::encoded(stack)) } { "Edit" } } };
    html! {
        (heading(&[("Stacks", "/stacks"), (stack, &path("stacks", stack))], "Source", edit))
        @if source.files.is_empty() {
            section.card { (empty("The cluster keeps no files of this stack", html! { p { "The editor writes a file from its services." } })) }
        } @else {
            @if is_changed { (parts::notice(Tone::Warn, "Commands have changed the services since these files were deployed.")) }
            p.muted { "These files are from " (source.place()) "." }
        }
        @for (name, text) in &source.files { (card(name, parts::folded("Show the file", html! { pre.file tabindex="0" { (text) } }))) }
        @if !source.variables.is_empty() { (card("Variables", parts::folded("Show the values", parts::labels(source.variables.iter())))) }
        @if !source.omitted.is_empty() { p.muted { "Left out, because they hold secrets or were missing: " (cut(&source.omitted.join(", "))) "." } }
    }
}
