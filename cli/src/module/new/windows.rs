//! Creates the module for one application by adapting a generic module for Windows.

use anyhow::{Result, ensure};
use havre_runtime::{
    packages::archive::{CONFIGURATION, Package, PackedFile},
    system::host::quoted,
};

use super::{
    OwnApplication, configuration,
    files::{insert, userconfig},
};

/// What the generic farm lacks, because it works behind a load balancer.
const SHARED_ADDRESS: &str = r#"    <vip>
      <interface_list>
        <interface arpreroute="on">
          <virtual_interface type="vmac_directed">
            <virtual_addr addr="%VIRTUAL_IP%" where="alias"/>
          </virtual_interface>
        </interface>
      </interface_list>
      <loadbalancing_list>
        <group name="web">
          <rule port="80" proto="tcp" filter="on_addr"/>
        </group>
      </loadbalancing_list>
    </vip>"#;

pub(super) fn adapted(mut package: Package, name: &str, own: &OwnApplication) -> Result<Package> {
    ensure!(
        own.start.is_none(),
        "--start needs Linux: name a service with --service, or copy a module with --from mirror \
         and write its start_prim.cmd and stop_prim.cmd"
    );
    ensure!(own.write.is_none(), "--write and --read are for `havre lab try`, which needs Linux");
    let mut generic = configuration(&package).to_string();
    if own.farm && own.has_address() {
        insert(&mut generic, "<check>", SHARED_ADDRESS);
    }
    let mut texts =
        vec![(CONFIGURATION, userconfig(&generic, own)?), ("README.md", readme(name, own))];
    if let Some(command) = &own.check {
        // Switch to UTF-8 for a non-ASCII command, because cmd.exe reads a script in the current
        // code page.
        let page = if command.is_ascii() { "" } else { "chcp 65001 >nul\n" };
        let text = format!("@echo off\n{page}{command}\nexit /b %errorlevel%\n");
        texts.push(("bin/check_command.cmd", text.replace('\n', "\r\n")));
    }
    for (path, text) in texts {
        package.files.insert(path.to_owned(), PackedFile { executable: false, bytes: text.into() });
    }
    Ok(package)
}

fn readme(name: &str, own: &OwnApplication) -> String {
    let lacks_address = own.has_address() && own.address.is_none();
    let values = if lacks_address { " --set VIRTUAL_IP=..." } else { "" };
    let adopt = |dir: &String| format!("havre volume adopt {}\n", quoted(dir));
    let adopt: String = own.directories.iter().map(adopt).collect();
    let start = match own.farm {
        true => format!("havre -H \"*\" start -m {name}"),
        false => format!("{adopt}havre prim -m {name}\nhavre -H OTHER second -m {name}"),
    };
    format!(
        "# {name}\n\nInstall the application on every node, stop it, and set the startup type of \
         its services to Manual.\nThen, on a node that has the correct \
         data:\n\n```powershell\nhavre module install {name}{values}\nhavre module config -m \
         {name}\n{start}\n```\n"
    )
}
