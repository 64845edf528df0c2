//! Rules for the style sheet and the scripts.

const STYLES: &str = include_str!("../../assets/farm.css");

/// The relative luminance of a colour in the light (0) or dark (1) theme, as WCAG 2.2 defines it.
fn luminance(name: &str, theme: usize) -> f64 {
    let hex = STYLES.split(&format!("--{name}: #")).nth(theme + 1).expect(name);
    let channel = |at: usize| {
        let value = f64::from(u8::from_str_radix(&hex[at..at + 2], 16).unwrap()) / 255.0;
        if value <= 0.04045 { value / 12.92 } else { ((value + 0.055) / 1.055).powf(2.4) }
    };
    0.2126 * channel(0) + 0.7152 * channel(2) + 0.0722 * channel(4)
}

#[test]
fn text_and_borders_have_enough_contrast_in_both_themes() {
    for (inks, grounds, least) in [
        (
            "ink soft act good wait bad off",
            "page card well act-soft good-soft wait-soft bad-soft off-soft",
            4.5,
        ),
        ("act-ink", "act", 4.5),
        ("edge", "page card well", 3.0),
        ("bar line0", "off-soft", 3.0),
        ("line0 line1 line2 line3 line4 line5 amber", "card", 3.0),
    ] {
        for (ink, ground) in
            inks.split(' ').flat_map(|ink| grounds.split(' ').map(move |ground| (ink, ground)))
        {
            for theme in [0, 1] {
                let ratio = (luminance(ink, theme) + 0.05) / (luminance(ground, theme) + 0.05);
                assert!(ratio.max(1.0 / ratio) >= least, "{ink} on {ground} in theme {theme}: {ratio}");
            }
        }
    }
}

#[test]
fn scripts_build_no_markup_from_text() {
    for entry in std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/assets")).unwrap() {
        let path = entry.unwrap().path();
        let content = std::fs::read_to_string(&path).unwrap();
        for markup in ["innerHTML", "outerHTML", "insertAdjacentHTML", "document.write", "eval("] {
            assert!(!content.contains(markup), "{markup} in {}", path.display());
        }
    }
}
