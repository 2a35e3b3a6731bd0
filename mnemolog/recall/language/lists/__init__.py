"""Word lists for recognising small talk, times and general questions.

To add a language, define a `Language` in a new module and add it to `LANGUAGES`.
"""

from mnemolog.recall.language.lists.chinese import CHINESE
from mnemolog.recall.language.lists.english import ENGLISH
from mnemolog.recall.language.lists.french import FRENCH
from mnemolog.recall.language.lists.german import GERMAN
from mnemolog.recall.language.lists.japanese import JAPANESE
from mnemolog.recall.language.lists.korean import KOREAN
from mnemolog.recall.language.lists.language import Language
from mnemolog.recall.language.lists.spanish import SPANISH

__all__ = [
    "CHINESE",
    "ENGLISH",
    "JAPANESE",
    "KOREAN",
    "LANGUAGES",
    "OTHER_ACKNOWLEDGEMENTS",
    "OTHER_GREETINGS",
    "Language",
]

LANGUAGES = (ENGLISH, GERMAN, SPANISH, FRENCH, CHINESE, JAPANESE, KOREAN)

# Basic small talk in Italian, Portuguese, Dutch, Polish, Turkish and Russian, one language per line.
OTHER_GREETINGS = """buongiorno buonasera buonanotte arrivederci come_stai
    olá oi bom_dia boa_tarde boa_noite tchau tudo_bem
    hoi goedemorgen goedemiddag goedenavond doei tot_ziens
    cześć dzień_dobry dobranoc do_widzenia
    merhaba selam günaydın görüşürüz
    привет здравствуйте доброе_утро добрый_день добрый_вечер пока до_свидания как_дела"""  # noqa: RUF001 -- Turkish has a dotless i
OTHER_ACKNOWLEDGEMENTS = """grazie grazie_mille va_bene perfetto per_favore
    obrigado obrigada muito_obrigado muito_obrigada valeu sim não
    bedankt dank_je dank_je_wel dankjewel dank_u graag
    dziękuję dzięki tak dobrze
    teşekkürler teşekkür_ederim tamam evet
    спасибо большое_спасибо спасибо_большое да нет хорошо понятно пожалуйста"""
