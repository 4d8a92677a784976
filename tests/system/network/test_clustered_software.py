"""etcd and nginx, which resolve names themselves, across three hosts."""

import json

from tests.support.hosts.cluster import wait_for
from tests.support.hosts.postgres_client import remove
from tests.support.paths import ROOT


def etcdctl(replica, *arguments):
    return replica.host.run("docker", "exec", replica.container["Id"], "etcdctl", *arguments)


def test_documented_etcd_example_forms_across_three_hosts(cluster):
    manual = (ROOT / "orca/docs/dns.md").read_text()
    cluster.hosts[0].deploy(manual.split("```toml\n")[1].split("```")[0])
    members = cluster.ready_replicas("default/etcd")
    assert len({one.host.name for one in members}) == 3
    wait_for(lambda: etcdctl(members[0], "endpoint", "health", "--cluster").code == 0, "every member is healthy")
    etcdctl(members[0], "put", "greeting", "hello").good()
    for member in members[1:]:
        assert etcdctl(member, "get", "greeting", "--print-value-only").good().out == "hello\n"
    responses = {
        frozenset(one.host.docker("exec", one.container["Id"], "getent", "ahostsv4", "tasks.etcd").split())
        for one in members
    }
    (response,) = responses
    assert len([word for word in response if word[0].isdigit()]) == 3
    remove(cluster, "default/etcd")


def test_nginx_with_its_own_resolver_follows_a_redeploy_on_another_host(cluster):
    host = cluster.hosts[0]

    def deploy_nginx(name, node, location):
        config = f"events {{}} http {{ server {{ listen 80; location / {{ {location} }} }} }}"
        command = ["sh", "-c", f"echo '{config}' > /tmp/nginx.conf; exec nginx -c /tmp/nginx.conf -g 'daemon off;'"]
        host.deploy(
            f'[[service]]\nname = "{name}"\nimage = "nginx:stable"\nport = 80\ndomain = "{name}.localhost"\n'
            f'command = {json.dumps(command)}\nplacement = {{ node = "{node}" }}\n'
        )
        return cluster.ready_replicas(f"default/{name}")[0]

    deploy_nginx("app", "n2", "return 200 one;")
    fronts = [
        deploy_nginx(name, "n1", f"resolver 127.0.0.11; set $target {target}; proxy_pass http://$target;")
        for name, target in (("full", "app.default.default.orca.internal"), ("bare", "app"))
    ]
    assert [front.get(80, "/").text for front in fronts] == ["one", "one"]
    deploy_nginx("app", "n3", "return 200 two;")
    assert [front.get(80, "/").text for front in fronts] == ["two", "two"]
    remove(cluster, "default/app", "default/full", "default/bare")
