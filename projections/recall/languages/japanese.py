"""The words and patterns of Japanese."""

from mnemolog.projections.recall.languages.language import Language

_HIRAGANA = " ".join(map(chr, range(ord("ぁ"), ord("ゖ") + 1)))
"""Particles and endings are written in hiragana, and a subject seldom is."""

JAPANESE = Language(
    spaced=False,
    greetings="""こんにちは こんにちわ こんばんは おはよう お早う おやすみ お休みなさい さようなら さよなら
        はじめまして 初めまして もしもし やあ またね じゃあね また明日 また今度 また後で またあとで バイバイ
        ただいま おかえり いってきます 行ってきます いってらっしゃい 久しぶり ひさしぶり 元気 調子はどう
        失礼します 失礼いたします 失礼致します お疲れ おつかれ ご苦労 お世話になって お世話になり
        よろしく 宜しく 良い一日を よい一日を 良い週末を 気をつけて""",
    thanks="ありがとう 有難う 有り難う どうも 感謝 助かり 助かる 助かった サンキュー 恐れ入り ごちそうさま",
    acknowledgements="""はい ええ うん いいえ いえ いや ううん そう なるほど 了解 承知 かしこまり わかり 分かり わかった
        分かった オッケー オーケー いい 良い よかった 良かった 大丈夫 結構 もちろん 確かに たしかに その通り すごい
        素晴らしい 完璧 お願い おねがい どうぞ 続けて すみません すいません ごめん 申し訳 どういたしまして
        問題ない 問題ありません へえ 笑""",
    fillers="""です でした ます ました します しました いたします いたしました 致します 致しました ございます
        ございました ありません おります います なさい ください 下さい お ご さま 様 だ ね よ か な わ あ ぁ ー
        では それでは じゃあ また とても 本当に ほんとに 大変 誠に いつも こちらこそ 今後とも 皆さん みなさん""",
    function_words=f"""{_HIRAGANA} 私 僕 俺 自分 私達 我々 君 何 誰 事 内容 全部 全て 一緒 教 言葉 必要 関
        簡単 主 色々""",
    talking="""話 会話 話題 言 伝 相談 議論 質問 聞 決 説明 要約 まとめ しゃべ 喋 チャット やりとり やり取り
        振り返""",
    past="した った いた んだ 覚 思い出",
    since="から 以来 以降",
    between="まで 間",
    counts="一 二 三/数 四 五 六 七 八 九 十 十一 十二 十三 十四",
    units="日/日間 週/週間 月/ヶ月/か月/カ月/ヵ月/ケ月/ヶ月間/か月間 年/年間 週末",
    weekdays=" ".join(f"{day}曜日/{day}曜" for day in "月火水木金土日"),
    months="一 二 三 四 五 六 七 八 九 十 十一 十二",
    dates=(
        r"(?:<year> ?年の? ?)?(?:<number>|<month>) ?月の? ?<day> ?日",
        r"(?:<year> ?年の? ?)?(?:<number>|<month>) ?月(?!曜)",
        r"<year> ?年",
    ),
    times={
        "future": r"(?:再?来週の?|毎週の?|次の|今度の)<weekday>",
        "last_time": r"前回|この前(?!の.曜)|この間|前の(?=会話)",
        "three_days_ago": r"一昨[々昨]日|さきおととい",
        "two_days_ago": r"一昨日|おととい",
        "yesterday": r"(?:昨日|きのう)(?:の[朝昼夜晩])?|昨[夜晩]|ゆうべ",
        "today": r"今[日朝夜晩]|本日|きょう(?![だりみ])|けさ",
        "ago": r"<count> ?<unit>前",
        "recent": r"(?:過去|ここ|この|直近|最近)の?<count> ?<unit>",
        "weekday_of_week_before_last": r"先[々先]週の?<weekday>",
        "weekday_of_last_week": r"先週の?<weekday>",
        "last_weekday": r"(?:この)?前の<weekday>",
        "before_last": r"(?:先[々先]|一昨(?=年))<unit>",
        "last": r"(?:先週の(?=週末)|先(?!日)|[去昨](?=年))<unit>",
        "this": r"今<unit>(?!の?.曜)",
        "weekday": r"(?:今週の?)?<weekday>",
    },
)
