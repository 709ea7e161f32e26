use super::*;

#[test]
fn scalars_mean_what_they_meant_to_serde_yaml() {
    let text = "a: [no, 010, 0x1F, 1e3, ~, '', 1_0, ---, -, .inf, !!str 1, !!int '2', True, a:1]\n0x1: |\n  end";
    assert_eq!(syntax::documents(text).unwrap()[0].value(), serde_yaml::from_str::<Value>(text).unwrap());
}

#[test]
fn pasted_lookalikes_are_located() {
    let text = "```yaml\na:\u{a0}b\n\u{a0} c: d\ne: [“f”]\ng: say “h” # i:\u{a0}\n";
    assert_eq!(syntax::paste_damage(text).map(|(line, _)| line).collect::<Vec<_>>(), [1, 2, 3, 4]);
}

#[test]
fn aliases_are_bounded() {
    let text = (1..40).fold("- &a0 x\n".to_owned(), |text, n| format!("{text}- &a{n} [*a{0}, *a{0}]\n", n - 1));
    assert_eq!(syntax::documents(&text).unwrap_err().message, "alias expansion exceeds the size limit");
}
