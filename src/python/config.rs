//! Configuration options for Python: lists them, and checks a profile with changes.

use super::errors::{self, raise};
use super::records::{Dict, dict};
use hustings_core::config::{CHOICES, Config, Kind, SETTINGS};
use pyo3::prelude::*;
use pyo3::types::{PyBool, PyDict, PyFloat, PyInt, PyString};

/// All numeric settings. Does not block.
#[pyfunction]
pub(super) fn knobs(py: Python<'_>) -> PyResult<Vec<Dict<'_>>> {
    let defaults = Config::default();
    let row = |setting: &hustings_core::config::Setting| {
        Ok(dict!(py, setting => {
            name, doc,
            type: format!("{:?}", setting.kind).to_lowercase(),
            is_simulated, min, max,
            default: (setting.get)(&defaults),
        }))
    };
    SETTINGS.iter().map(row).collect()
}

/// All options of `profile`, with `overrides` applied and checked.
#[pyfunction]
pub(super) fn resolve_config<'py>(
    py: Python<'py>,
    profile: &str,
    overrides: &Bound<'py, PyAny>,
) -> PyResult<Dict<'py>> {
    let mut config = Config::profile(profile).map_err(raise)?;
    apply(&mut config, overrides)?;
    let dict = PyDict::new(py);
    for setting in SETTINGS {
        dict.set_item(setting.name, (setting.get)(&config))?;
    }
    for choice in CHOICES {
        dict.set_item(choice.name, (choice.get)(&config))?;
    }
    Ok(dict)
}

/// Builds a configuration from a mapping of options. Missing options keep their defaults.
pub(super) fn config_from(overrides: Option<&Bound<'_, PyAny>>) -> PyResult<Config> {
    let mut config = Config::default();
    if let Some(overrides) = overrides {
        apply(&mut config, overrides)?;
    }
    Ok(config)
}

fn apply(config: &mut Config, overrides: &Bound<'_, PyAny>) -> PyResult<()> {
    let mut names = Vec::new();
    for pair in overrides.call_method0("items")?.try_iter()? {
        let (name, value): (String, Bound<'_, PyAny>) = pair?.extract()?;
        set(config, &name, &value)?;
        names.push(name);
    }
    let is_given = |wanted: &str| names.iter().any(|name| name == wanted);
    // A user who sets the lease has decided how long a silent node is waited for.
    if is_given("limits.worker_lease_s") && !is_given("limits.worker_patience_s") {
        config.limits.worker_patience = config.limits.worker_lease;
    }
    if is_given("limits.outcome_ttl_s") && !is_given("limits.fixed_ttl") {
        config.limits.fixed_ttl = true;
    }
    config.validate().map_err(raise)
}

fn set(config: &mut Config, name: &str, value: &Bound<'_, PyAny>) -> PyResult<()> {
    if let Ok(text) = value.cast::<PyString>() {
        return config.set_text(name, text.to_str()?).map_err(raise);
    }
    let refuse = |what: String| Err(errors::config(name, what));
    // An unknown name is reported first, whatever its value is.
    let choice = CHOICES.iter().any(|choice| choice.name == name);
    let kind = SETTINGS.iter().find(|setting| setting.name == name).map(|setting| setting.kind);
    let known = choice || kind.is_some();
    if value.is_instance_of::<PyBool>() && known && kind != Some(Kind::Bool) {
        return refuse(format!("{value} is not a number"));
    }
    if choice {
        return refuse(format!("{} is not text", value.repr()?));
    }
    if known && !value.is_instance_of::<PyInt>() && !value.is_instance_of::<PyFloat>() {
        return refuse(format!("{} is not a number", value.repr()?));
    }
    config.set(name, value.extract().unwrap_or(f64::NAN)).map_err(raise)
}
