//! Validation of environment variables, as in Mesos (`src/common/validation.cpp`).

use mezzo_proto::v1;
use mezzo_proto::v1::environment::Variable;
use mezzo_proto::v1::environment::variable::Type;
use mezzo_proto::v1::secret;

use crate::refusal::{Refusal, invalid};

/// Checks an environment. `prefix` starts each error, such as `task 't': command.environment`.
pub(crate) fn check(prefix: &str, environment: &v1::Environment) -> Result<(), Refusal> {
    for variable in &environment.variables {
        let variable_label = format!("{prefix} variable '{}'", variable.name.escape_debug());
        check_variable(&variable_label, variable)?;
    }
    Ok(())
}

fn check_variable(variable_label: &str, variable: &Variable) -> Result<(), Refusal> {
    match (variable.r#type(), &variable.value, &variable.secret) {
        (Type::Unknown, ..) => {
            Err(invalid!("{variable_label} has type UNKNOWN: it must be VALUE or SECRET"))
        }
        (Type::Value, None, _) => {
            Err(invalid!("{variable_label} has no 'value': a variable of type VALUE must have one"))
        }
        (Type::Value, Some(_), Some(_)) => Err(invalid!(
            "{variable_label} has a 'secret': a variable of type VALUE must not have one"
        )),
        (Type::Secret, _, None) => Err(invalid!(
            "{variable_label} has no 'secret': a variable of type SECRET must have one"
        )),
        (Type::Secret, Some(_), Some(_)) => Err(invalid!(
            "{variable_label} has a 'value': a variable of type SECRET must not have one"
        )),
        (Type::Secret, None, Some(secret)) => {
            check_secret(variable_label, secret)?;
            if secret.value.as_ref().is_some_and(|value| value.data.contains(&0)) {
                return Err(invalid!(
                    "{variable_label} has a 'secret.value' with a zero byte, which is not allowed in an environment variable"
                ));
            }
            Ok(())
        }
        (Type::Value, Some(_), None) => Ok(()),
    }
}

/// Checks that a secret has the fields that its type requires.
pub(super) fn check_secret(secret_owner: &str, secret: &v1::Secret) -> Result<(), Refusal> {
    let (required, forbidden) = match secret.r#type() {
        secret::Type::Unknown => return Ok(()),
        secret::Type::Reference => {
            (("reference", secret.reference.is_some()), ("value", secret.value.is_some()))
        }
        secret::Type::Value => {
            (("value", secret.value.is_some()), ("reference", secret.reference.is_some()))
        }
    };

    let kind = secret.r#type().as_str_name();
    if !required.1 {
        let required_field = required.0;
        return Err(invalid!(
            "{secret_owner} has no 'secret.{required_field}': a secret of type {kind} must have it"
        ));
    }
    if forbidden.1 {
        let forbidden_field = forbidden.0;
        return Err(invalid!(
            "{secret_owner} has a 'secret.{forbidden_field}': a secret of type {kind} must not have it"
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn error(variable: Variable) -> String {
        let environment = v1::Environment { variables: vec![variable] };
        check("command.environment", &environment).expect_err("the variable is invalid").message
    }

    fn variable_of_type(kind: Type, value: Option<&str>, secret: Option<v1::Secret>) -> Variable {
        let value = value.map(str::to_owned);
        Variable { name: "A".to_owned(), r#type: Some(kind as i32), value, secret }
    }

    fn secret(kind: secret::Type, value: Option<&'static [u8]>) -> v1::Secret {
        let value = value.map(|data| secret::Value { data: data.into() });
        v1::Secret { r#type: Some(kind as i32), reference: None, value }
    }

    #[test]
    fn variable_fields_must_match_type() {
        let plain = Variable { r#type: None, ..variable_of_type(Type::Value, Some("1"), None) };
        let secret_variable =
            variable_of_type(Type::Secret, None, Some(secret(secret::Type::Value, Some(b"x"))));
        let environment = v1::Environment { variables: vec![plain, secret_variable] };
        assert_eq!(check("command.environment", &environment), Ok(()));

        let wrong = [
            (variable_of_type(Type::Unknown, Some("1"), None), "has type UNKNOWN"),
            (variable_of_type(Type::Value, None, None), "has no 'value'"),
            (
                variable_of_type(Type::Value, Some("1"), Some(v1::Secret::default())),
                "has a 'secret'",
            ),
            (variable_of_type(Type::Secret, None, None), "has no 'secret'"),
            (
                variable_of_type(Type::Secret, Some("1"), Some(v1::Secret::default())),
                "has a 'value'",
            ),
            (
                variable_of_type(Type::Secret, None, Some(secret(secret::Type::Value, None))),
                "has no 'secret.value'",
            ),
            (
                variable_of_type(
                    Type::Secret,
                    None,
                    Some(secret(secret::Type::Reference, Some(b"x"))),
                ),
                "has no 'secret.reference'",
            ),
            (
                variable_of_type(
                    Type::Secret,
                    None,
                    Some(secret(secret::Type::Value, Some(b"a\0b"))),
                ),
                "a zero byte",
            ),
        ];
        for (variable, expected) in wrong {
            let error = error(variable);
            assert!(error.starts_with("command.environment variable 'A' "), "{error}");
            assert!(error.contains(expected), "{error} lacks {expected}");
        }
    }
}
