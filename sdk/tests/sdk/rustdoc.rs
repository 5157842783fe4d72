//! The pages that the documentation includes link to no files. rustdoc itself checks the links to
//! items, in `cargo verify long doc`.

use std::fs;
use std::path::Path;

#[test]
fn every_link_leads_to_an_item_a_heading_or_the_web() {
    let built = Path::new(env!("OUT_DIR"));
    let pages = fs::read_dir(built.join("docs")).unwrap();
    let pages = pages
        .map(|entry| entry.unwrap().path())
        .chain([built.join("README.md")]);

    let mut links = 0;
    for page in pages {
        let text = fs::read_to_string(&page).unwrap();
        let prose: String = text.split("```").step_by(2).collect();
        for rest in prose.split("](").skip(1) {
            let is_alive = ["crate", "#", "https://"]
                .iter()
                .any(|it| rest.starts_with(it));
            assert!(is_alive, "{}: {:.60}", page.display(), rest);
            links += 1;
        }
    }
    assert!(links > 40, "{links}");
}
