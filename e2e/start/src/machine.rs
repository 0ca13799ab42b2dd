//! Finds out which tests this machine can run. The launcher uses it too, to report that before the first build.

use std::fs;
use std::process::{Command, Stdio};

/// Something that some tests need, and that compiling Decree does not.
#[derive(Debug, PartialEq, Eq)]
pub struct Capability {
    pub name: &'static str,
    /// A test needs this capability if the reason in its `#[ignore]` contains one of these.
    keywords: &'static [&'static str],
    checks: &'static [Check],
}

#[derive(Debug, PartialEq, Eq)]
struct Check {
    /// Succeeds if the condition holds. `$INSTALLS` succeeds if missing Debian packages will be installed.
    script: &'static str,
    problem: &'static str,
}

const ROOT: Check = Check { script: r#"[ "$(id -u)" = 0 ]"#, problem: "this user is not root" };
const NAMESPACES: Check = Check {
    script: "unshare --net --mount true",
    problem: "root cannot create namespaces here, which needs CAP_SYS_ADMIN",
};
const NET_ADMIN: Check = Check {
    script: r#"[ $((0x$(grep CapEff /proc/self/status | cut -f2) >> 12 & 1)) = 1 ]"#,
    problem: "root lacks CAP_NET_ADMIN here",
};
const CGROUPS: Check = Check {
    script: "[ -w /sys/fs/cgroup/cgroup.procs ] || [ -w /sys/fs/cgroup/memory/cgroup.procs ]",
    problem: "the cgroups in /sys/fs/cgroup are not writable",
};
const BRIDGE_FILTER: Check = Check {
    script: r#"[ -e /proc/sys/net/bridge ] || [ -e "/lib/modules/$(uname -r)" ]"#,
    problem: "the kernel module br_netfilter is not available",
};
const DEBIAN: Check = Check { script: "command -v dpkg-query", problem: "this system is not Debian" };
/// Only OPA is looked up in the cache, because micromamba or Go installs the other programs with it.
const GO_PROGRAMS: Check = Check {
    script: r#"command -v micromamba || ls -d "$CACHE"/parts/opa-*/ || [ "$(go env GOVERSION | cut -d. -f2)" -ge 26 ]"#,
    problem: "neither micromamba nor Go 1.26 or later is on PATH",
};

pub const KUBERNETES: Capability = Capability {
    name: "a test cluster",
    keywords: &["a cluster"],
    checks: &[ROOT, NAMESPACES, NET_ADMIN, CGROUPS, BRIDGE_FILTER, DEBIAN, GO_PROGRAMS],
};

pub const BROKERS: Capability = Capability {
    name: "brokers",
    keywords: &["Kafka", "Pulsar", "a cluster"],
    checks: &[
        ROOT,
        NAMESPACES,
        NET_ADMIN,
        CGROUPS,
        BRIDGE_FILTER,
        Check {
            script: "$INSTALLS || dpkg-query --status openjdk-17-jre-headless",
            problem: "this system lacks Debian 12's packages",
        },
    ],
};

pub const IPV6: Capability = Capability {
    name: "IPv6",
    keywords: &["IPv6"],
    checks: &[Check {
        script: "grep -E '^0{31}1 ' /proc/net/if_inet6",
        problem: "the loopback interface lacks the address ::1",
    }],
};

const CAPABILITIES: &[Capability] = &[
    KUBERNETES,
    BROKERS,
    IPV6,
    Capability {
        name: "a mount namespace",
        keywords: &["mount namespace"],
        checks: &[Check {
            script: r#"unshare $([ "$(id -u)" = 0 ] || echo --map-root-user) --mount mount -t tmpfs none /tmp"#,
            problem: "root needs CAP_SYS_ADMIN for one, and other users need user namespaces",
        }],
    },
    Capability {
        name: "a network namespace",
        keywords: &["network namespace"],
        checks: &[
            Check {
                script: r#"unshare $([ "$(id -u)" = 0 ] || echo --map-root-user) --net true"#,
                problem: "root needs CAP_SYS_ADMIN for one, and other users need user namespaces",
            },
            Check { script: "$INSTALLS || command -v ip", problem: "ip is not on PATH" },
        ],
    },
    Capability {
        name: "loop devices",
        keywords: &["loop devices"],
        checks: &[
            ROOT,
            NAMESPACES,
            Check {
                script: "PATH=$PATH:/usr/sbin:/sbin; losetup --find && command -v mkfs.ext4",
                problem: "there is no free loop device, or mkfs.ext4 is missing",
            },
        ],
    },
    Capability {
        name: "Redis",
        keywords: &["Redis"],
        checks: &[Check {
            script: "$INSTALLS || { command -v redis-server && command -v redis-cli; }",
            problem: "redis-server or redis-cli is not on PATH",
        }],
    },
    Capability {
        name: "Python",
        keywords: &["Python"],
        checks: &[Check { script: "$INSTALLS || python3 --version", problem: "python3 is not on PATH" }],
    },
    Capability {
        name: "Python packages",
        keywords: &[
            "ruff",
            "pytest",
            "Django",
            "gunicorn",
            "scikit-learn",
            "openai",
            "OpenAI",
            "LangGraph",
            "Pydantic",
        ],
        checks: &[Check {
            script: "$INSTALLS || python3 -c 'import pip, sys; sys.exit(sys.version_info < (3, 11))'",
            problem: "Python 3.11 or later with pip is not on PATH",
        }],
    },
    Capability {
        name: "Node.js",
        keywords: &["Node", "npm", "ESLint", "pouchdb", "Vercel", "Playwright"],
        checks: &[Check {
            script: r#"command -v npm && [ "$(node --version | tr -d v | cut -d. -f1)" -ge 20 ]"#,
            problem: "Node.js 20 or later with npm is not on PATH",
        }],
    },
    Capability {
        name: "a JDK",
        keywords: &["JDK"],
        checks: &[Check {
            script: "$INSTALLS || { command -v mvn && javac --release 17 --version; }",
            problem: "JDK 17 or later with Maven is not on PATH",
        }],
    },
    Capability {
        name: "OPA, Helm and SeaweedFS",
        keywords: &["OPA", "Helm", "SeaweedFS"],
        checks: &[GO_PROGRAMS],
    },
    Capability {
        name: "promtool",
        keywords: &["promtool"],
        checks: &[Check { script: "$INSTALLS || command -v promtool", problem: "promtool is not on PATH" }],
    },
    Capability {
        name: "Lua",
        keywords: &["Lua"],
        checks: &[Check { script: "$INSTALLS || command -v lua5.1", problem: "lua5.1 is not on PATH" }],
    },
    Capability {
        name: "curl",
        keywords: &["curl"],
        checks: &[Check { script: "$INSTALLS || command -v curl", problem: "curl is not on PATH" }],
    },
];

impl Capability {
    /// Whether a test that is ignored for `reason` needs this capability.
    pub fn is_named_in(&self, reason: &str) -> bool {
        self.keywords.iter().any(|keyword| reason.contains(keyword))
    }

    /// Why this machine lacks the capability, if it does.
    pub fn problem(&self) -> Option<&'static str> {
        let installs = can_install_packages();
        self.checks.iter().find(|check| !check.passes(installs)).map(|check| check.problem)
    }
}

impl Check {
    fn passes(&self, installs: bool) -> bool {
        let mut shell = Command::new("timeout");
        shell.args(["60", "sh", "-c", self.script]);
        shell.env("INSTALLS", installs.to_string()).env("CACHE", crate::cache().unwrap_or_default());
        shell.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        shell.status().is_ok_and(|status| status.success())
    }
}

/// Whether this is root on a system that has all of the tests' packages: Debian 12 or Ubuntu 24.04.
pub fn can_install_packages() -> bool {
    let release = fs::read_to_string("/etc/os-release").unwrap_or_default();
    let is_supported = ["CODENAME=bookworm", "CODENAME=noble"].iter().any(|name| release.contains(name));
    is_supported && ROOT.passes(false)
}

/// A capability that the machine lacks.
#[derive(Debug)]
pub struct Missing {
    pub capability: &'static Capability,
    pub problem: &'static str,
}

/// The results of checking some capabilities.
#[derive(Debug, Default)]
pub struct Machine {
    pub available: Vec<&'static Capability>,
    pub missing: Vec<Missing>,
}

impl Machine {
    /// Checks the capabilities that `wanted` accepts. Installs nothing.
    pub fn probe(wanted: impl Fn(&Capability) -> bool) -> Self {
        let mut machine = Self::default();
        for capability in CAPABILITIES.iter().filter(|capability| wanted(capability)) {
            match capability.problem() {
                None => machine.available.push(capability),
                Some(problem) => machine.missing.push(Missing { capability, problem }),
            }
        }
        machine
    }

    /// Says which tests can run, which cannot, and why.
    pub fn report(&self) -> String {
        let available: String =
            self.available.iter().map(|capability| format!(", {}", capability.name)).collect();
        let mut report = format!("This machine can run the tests that need: the build tools{available}.");
        for Missing { capability, problem } in &self.missing {
            report += &format!("\nIt cannot run those that need {}: {problem}.", capability.name);
        }
        report
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_failed_check_is_the_problem() {
        const CHECKS: &[Check] = &[
            Check { script: "true", problem: "first" },
            Check { script: "no-such-program", problem: "second" },
            Check { script: "false", problem: "third" },
        ];
        let problem = |checks| Capability { name: "any", keywords: &[], checks }.problem();
        assert_eq!(problem(CHECKS), Some("second"));
        assert_eq!(problem(&CHECKS[..1]), None);
    }

    #[test]
    fn a_program_that_will_be_installed_counts_as_present() {
        let check = Check { script: "$INSTALLS || command -v no-such-program", problem: "" };
        assert!(check.passes(true));
        assert!(!check.passes(false));
    }

    #[test]
    fn the_ipv6_check_agrees_with_a_real_listener() {
        assert_eq!(IPV6.problem().is_none(), std::net::TcpListener::bind("[::1]:0").is_ok());
    }
}
