"""A model's chat template, from the published files to the text around a message."""

import json

import pytest

from node.alerts.local_model.chat_format import chat_frame
from orca.errors import InvalidRequestError, NotAvailableError
from orca.weights.chat_template import TEMPLATE, TOKENIZER_CONFIG, read_chat_template

THINKING = """\
{{ bos_token }}{% for message in messages %}
<{{ message.role }}>{{ message.content }}{{ eos_token }}
{% endfor %}
{% generation %}<assistant>{% if not enable_thinking %}<think></think>{% endif %}{% endgeneration %}
"""


def test_template_frames_the_message_and_turns_thinking_off():
    assert chat_frame(THINKING, "<s>", "</s>", str) == ("<s><user>", "</s>\n<assistant><think></think>")


def test_file_without_a_template_gets_chatml():
    assert chat_frame("", "", "", str) == ("<|im_start|>user\n", "<|im_end|>\n<|im_start|>assistant\n")


@pytest.mark.parametrize("template", ["{% if %}", "{{ messages.__class__.__mro__ }}", "{{ messages.clear() }}"])
def test_template_that_is_broken_or_leaves_its_sandbox_is_rejected(template):
    with pytest.raises(NotAvailableError, match="chat template"):
        chat_frame(template, "", "", str)


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig"])
@pytest.mark.parametrize(
    ("name", "text"),
    [
        (TEMPLATE, "é"),
        (TOKENIZER_CONFIG, json.dumps({"chat_template": "é"}, ensure_ascii=False)),
        (TOKENIZER_CONFIG, json.dumps({"chat_template": [{"name": "default", "template": "é"}]})),
    ],
)
def test_template_is_read_from_any_of_its_usual_places(tmp_path, name, text, encoding):
    assert read_chat_template(tmp_path) == ""
    (tmp_path / name).write_text(text, encoding=encoding)
    assert read_chat_template(tmp_path) == "é"


def test_damaged_settings_are_named(tmp_path):
    (tmp_path / TOKENIZER_CONFIG).write_text("{")
    with pytest.raises(InvalidRequestError, match=TOKENIZER_CONFIG):
        read_chat_template(tmp_path)
