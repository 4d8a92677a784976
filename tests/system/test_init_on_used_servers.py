"""`orca init` on servers with Oracle Cloud's firewall rules, one of which has a web server of its own."""

import re
import sys

import pytest

from tests.support.hosts.cluster import wait_for
from tests.support.hosts.servers import fresh_servers
from tests.system.systemd_host import why_no_systemd_host

pytestmark = [pytest.mark.steps, pytest.mark.skipif(bool(why_no_systemd_host()), reason=why_no_systemd_host())]
ORACLE_RULES = (
    "INPUT -m state --state RELATED,ESTABLISHED -j ACCEPT",
    "INPUT -p icmp -j ACCEPT",
    "INPUT -i lo -j ACCEPT",
    "INPUT -p tcp --dport 22 -j ACCEPT",
    "INPUT -j REJECT --reject-with icmp-host-prohibited",
    "FORWARD -j REJECT --reject-with icmp-host-prohibited",
)
WEB_SERVER = "[Service]\nExecStart=/usr/sbin/sshd -D -p 80 -o PidFile=none\n"
"""Any program that listens will do."""


@pytest.fixture(scope="module")
def servers():
    with fresh_servers(2) as (laptop, cluster):
        for host in cluster.hosts:
            for rule in ORACLE_RULES:
                host.run("iptables", "-A", *rule.split()).good()
        cluster.hosts[0].write("/etc/systemd/system/site.service", WEB_SERVER)
        cluster.hosts[0].run("systemctl", "start", "site").good()
        yield laptop, {host.name: host for host in cluster.hosts}


def orca(laptop, *words):
    return laptop.run(sys.executable, "-m", "orca", *words)


def test_advice_for_the_cluster_ports_is_for_iptables_and_works(servers):
    laptop, hosts = servers
    done = orca(laptop, "init", "deploy@n1", "deploy@n2", "--yes")

    assert done.code
    assert "ufw" not in done.err
    for name, advice in re.findall(r"fix on deploy@(\w+): (.+)", done.err):
        for command in re.findall("`(iptables .+?)`", advice):
            hosts[name].run("sh", "-c", command).good()


def test_init_names_the_closed_web_ports_and_who_has_port_80(servers):
    laptop, hosts = servers
    said = orca(laptop, "init", "deploy@n1", "deploy@n2", "--yes").good().err

    assert "n1 leaves port 80 to sshd" in said
    assert re.findall(r"(\w+) takes no clients on port (\d+)", said) == [("n1", "443"), ("n2", "80"), ("n2", "443")]
    assert "ufw" not in said
    assert [view["port"] for view in hosts["n1"].ask("/v1/node")["ingress"]] == [8080, 443]


def test_port_stays_with_a_stopped_program_until_the_user_hands_it_over(servers):
    laptop, hosts = servers
    host = hosts["n1"]
    for words in (("stop", "site"), ("restart", "orca"), ("start", "site")):
        host.run("systemctl", *words).good()
    wait_for(lambda: "sshd" in host.run("ss", "-Hltnp", "sport = :80").out, "the program has its port again")

    (command,) = re.findall("`(echo ingress .+?)`", orca(laptop, "doctor").out)
    host.run("sh", "-c", f"systemctl stop site && {command}").good()

    wait_for(lambda: host.ask("/v1/node")["ingress"][0]["port"] == 80, "the ingress has port 80")
