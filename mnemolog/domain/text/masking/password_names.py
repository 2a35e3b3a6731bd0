"""A lowercase pattern for the common words for "password" in languages other than English.

Values under other names are still masked if they look random.
"""

NAMES = (
    "passwort|kennwort|contrase[ñn]a|(?<![a-z])clave(?: de acceso)?|mots?[ _-]?de[ _-]?passe|(?<![a-z])mdp"
    "|(?<![a-z])senha|palavra[ _-]?passe|wachtwoord|has[łl]o|[şs]ifre(?:si)?|parola(?:s\u0131)?|пароль"
    "|m[ậa]t[ _]?kh[ẩa]u|密[码碼]|口令|パスワード|暗証番号"
    "|비밀 ?번호|비번|암호|패스워드|पासवर्ड|รหัสผ่าน|كلمة (?:ال)?(?:مرور|سر)"
)
IS_WORDS = "ist|lautet|es|est|é|è|это"
"""Words for "is" that are surrounded by spaces."""
IS_PARTICLES = "[是为為は는은]"
"""The words for "is" that are attached to the name."""
