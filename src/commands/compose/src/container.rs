//! The container of a service: image, command, environment, health check,
//! resources and privileges.

use std::path::Path;

use serde_json::{Value, json};

use crate::dotenv::EnvFile;
use crate::node::Node;
use crate::private::{Private, mark};
use crate::project::{Project, object_name, secret};
use crate::{Error, Variables, build, health, migrate};

/// The container, without ports and mounts. A Secret that it reads is also added to `inputs`.
/// The flag says that its probe [has variables](health::Probe::has_variables).
pub fn convert(
    project: &mut Project<'_>,
    name: &str,
    service: &Node<'_>,
    is_job: bool,
    inputs: &mut Vec<Value>,
) -> Result<(Value, bool), Error> {
    let image = build::image(project, name, service)?;
    let pull = service.get("pull_policy");
    let pull = match pull.text()? {
        Some("always" | "never") if build::is_immutable(project, name, service)? => "IfNotPresent",
        Some("always") => "Always",
        // It keeps Compose from pulling what it builds, but the nodes have no other source.
        Some("never") if build::is_built(project, name, service)? => "IfNotPresent",
        Some("never") => "Never",
        None | Some("missing" | "if_not_present" | "build") => "IfNotPresent",
        Some(_) => {
            pull.skip("the image is pulled if it is missing");
            "IfNotPresent"
        }
    };
    let (entrypoint, arguments) = (service.get("entrypoint"), service.get("command"));
    let (command, args) = match (words(&entrypoint)?, words(&arguments)?) {
        // Kubernetes takes an empty command for the image's entrypoint.
        (Some(command), Some(args)) if command.iter().all(String::is_empty) => (Some(args), None),
        (Some(command), None) if command.iter().all(String::is_empty) => {
            entrypoint.skip("an empty entrypoint needs a command");
            (None, None)
        }
        (None, Some(args)) if args.is_empty() => {
            arguments.skip("an empty command needs an entrypoint");
            (None, None)
        }
        both => both,
    };
    let mut private = Private::of(project, name);
    for (variable, value) in service.get("environment").entries()? {
        match value
            .text()?
            .map(str::to_owned)
            .or(service.log.variable(project.variables, variable)?.map(|text| mark(variable, text)))
        {
            Some(text) => private.set(variable, &text),
            None => value.warn("not carried over: it has no value here or in the environment"),
        }
    }
    let command = command.map(|words| private.words("BARQUE_ENTRYPOINT", &words));
    let args = args.map(|words| private.words("BARQUE_COMMAND", &words));
    // A Job's name follows from its spec, which must not change with what is known of the image.
    let declared = project.images.image(name).filter(|_| !is_job);
    let probe = health::probe(&service.get("healthcheck"), declared, &mut private)?;
    let env = std::mem::take(&mut private.env);
    inputs.extend(private.finish(project, service)?);
    let from_files = env_files(project, service)?;
    let mut env_from = Vec::new();
    if !from_files.is_empty() {
        let object = secret(from_files.iter().map(|(key, value)| (key.as_str(), value.as_bytes())));
        inputs.push(object.clone());
        env_from.push(json!({"secretRef": {"name": project.add(service, &format!("{name}-env"), object)?}}));
    }
    let mut container = json!({
        "name": object_name(name), "image": image, "imagePullPolicy": pull,
        "command": command, "args": args, "env": env, "envFrom": env_from,
        "workingDir": service.get("working_dir").text()?,
        "stdin": service.get("stdin_open").flag()?,
        "tty": service.get("tty").flag()?,
        "readinessProbe": probe.value,
        "resources": resources(service)?,
        "securityContext": security(service)?,
    });
    // Pod Security's level `restricted` demands it. A service that could not pass that anyway is not restarted for it.
    let context = &mut container["securityContext"];
    let drops_all = context["capabilities"]["drop"].as_array().is_some_and(|all| all.contains(&json!("ALL")));
    let is_restricted = drops_all && context["allowPrivilegeEscalation"] == false;
    if is_restricted && context["runAsUser"].as_u64() > Some(0) && !migrate::keeps_plain_variables(project, name) {
        context["runAsNonRoot"] = json!(true);
    }
    Ok((container, probe.has_variables))
}

fn words(node: &Node<'_>) -> Result<Option<Vec<String>>, Error> {
    match node.value {
        Value::Null => Ok(None),
        Value::String(line) => {
            // shlex would start a comment at `#`; Compose does not. No argument can hold a NUL.
            let words = shlex::split(&line.replace('#', "\0")).ok_or_else(|| node.error("a quote is not closed"))?;
            Ok(Some(words.iter().map(|word| word.replace('\0', "#")).collect()))
        }
        _ => Ok(Some(node.texts()?.into_iter().map(str::to_owned).collect())),
    }
}

fn env_files(project: &Project<'_>, service: &Node<'_>) -> Result<Variables, Error> {
    let mut found = Variables::new();
    for item in service.get("env_file").items() {
        let file = EnvFile {
            path: Path::new(item.short_for("path").required()?),
            required: item.option("required").flag()?.unwrap_or(true),
            raw: item.option("format").parse("raw", |format| (format == "raw").then_some(()))?.is_some(),
        };
        file.read(project.files, project.variables, &mut found, service.log).map_err(|error| item.error(error))?;
    }
    Ok(found)
}

fn resources(service: &Node<'_>) -> Result<Value, Error> {
    let resources = service.get("deploy").get("resources");
    let (limits, reservations) = (resources.get("limits"), resources.get("reservations"));
    let cpus = |node: Node<'_>| {
        let cpus = node.parse("a number of CPUs", |text| text.parse::<f64>().ok().filter(|cpus| *cpus >= 0.0))?;
        Ok::<_, Error>(cpus.filter(|cpus| *cpus > 0.0).map(|cpus| format!("{}m", (cpus * 1000.0).round())))
    };
    let cpu_limit = cpus(limits.get("cpus").or(service.get("cpus")))?;
    let memory_limit = limits.get("memory").or(service.get("mem_limit")).size()?.filter(|size| size != "0");
    // Without a request Kubernetes would reserve the whole limit.
    let nothing = |limit: &Option<String>| limit.is_some().then(|| "0".to_owned());
    let cpu = cpus(reservations.get("cpus"))?.or(nothing(&cpu_limit));
    let memory = reservations.get("memory").or(service.get("mem_reservation")).size()?.or(nothing(&memory_limit));
    Ok(json!({"limits": {"cpu": cpu_limit, "memory": memory_limit}, "requests": {"cpu": cpu, "memory": memory}}))
}

fn numeric_id(id: &str) -> Option<u32> {
    if id == "root" { Some(0) } else { id.parse().ok() }
}

/// The service's `user[:group]` if a part of it is a name, which only the node can look up in the image.
pub fn named_user(service: &Node<'_>) -> Result<Option<String>, Error> {
    let user = service.get("user");
    let text = user.text()?.unwrap_or_default();
    let mut has_name = false;
    for part in text.splitn(2, ':').filter(|part| !part.is_empty() && numeric_id(part).is_none()) {
        let is_name = !part.starts_with('-')
            && !part.bytes().all(|byte| byte.is_ascii_digit())
            && part.chars().all(|c| c.is_ascii_alphanumeric() || "_-.@$".contains(c));
        if !is_name {
            return Err(user.error(format!("expected USER[:GROUP], each a name or an id, found {text:?}")));
        }
        has_name = true;
    }
    Ok(has_name.then(|| text.to_owned()))
}

fn security(service: &Node<'_>) -> Result<Value, Error> {
    let capabilities = |key: &str| {
        let names = service.get(key).texts()?.into_iter().map(str::to_ascii_uppercase);
        Ok::<Vec<String>, Error>(names.map(|name| name.trim_start_matches("CAP_").to_owned()).collect())
    };
    let mut context = json!({
        "privileged": service.get("privileged").flag()?,
        "readOnlyRootFilesystem": service.get("read_only").flag()?,
        "capabilities": {"add": capabilities("cap_add")?, "drop": capabilities("cap_drop")?},
        // Docker's default, but not that of Kubernetes.
        "seccompProfile": {"type": "RuntimeDefault"},
    });
    if named_user(service)?.is_none() {
        let ids = service.get("user").text()?.unwrap_or_default().splitn(2, ':');
        for (field, id) in ["runAsUser", "runAsGroup"].into_iter().zip(ids) {
            context[field] = json!(numeric_id(id));
        }
    }
    for option in service.get("security_opt").items() {
        match option.required()?.replace('=', ":").as_str() {
            "no-new-privileges" | "no-new-privileges:true" => context["allowPrivilegeEscalation"] = json!(false),
            "seccomp:unconfined" => context["seccompProfile"] = json!({"type": "Unconfined"}),
            "apparmor:unconfined" => context["appArmorProfile"] = json!({"type": "Unconfined"}),
            "no-new-privileges:false" | "seccomp:builtin" | "apparmor:docker-default" => {}
            // Without these the container is more confined, not less.
            "label:disable" | "systempaths:unconfined" | "writable-cgroups:true" => {
                option.skip("set it in the securityContext of a manifest");
            }
            _ => option.refuse("the container would be less confined; set it in the securityContext of a manifest"),
        }
    }
    Ok(context)
}
