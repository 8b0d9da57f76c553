#!/usr/bin/env bash
# Tests the package with other versions of its dependencies. `scripts/test python` runs it.
#
#   matrix.sh DIR          the oldest redis-py without hiredis; with level=long, the other combinations too. Django's
#                          cached queries with psycopg 3, and with psycopg 2 and the oldest Django
#   matrix.sh DIR PYTHON   all tests with this interpreter, gevent, the newest packages, and new generated examples
#
# DIR is an absolute path. DIR/venv must have the packages of requirements.txt.
set -euo pipefail

dir=${1:?usage: matrix.sh DIR [PYTHON]}
cd "$(dirname "$0")/.."
pytest=(-m pytest --quiet -p no:cacheprovider)
install=(-m pip install --quiet --disable-pip-version-check --no-compile)

if (($# > 1)); then
  "$2" --version
  "$2" -m venv --clear "$dir/newest"
  "$dir/newest/bin/python" "${install[@]}" "backports.zstd; python_version < '3.14'" cloudpickle django flask \
    freezegun gevent gunicorn hatchling hiredis hypothesis lz4 msgspec "psycopg[binary,pool]" pydantic pytest redis tzdata \
    alembic opentelemetry-exporter-prometheus psycopg2-binary pymysql "sqlalchemy[asyncio]"
  for driver in psycopg psycopg2; do
    HOARD_TEST_DRIVER=$driver "$dir/newest/bin/python" "${pytest[@]}" tests/django_queries
  done
  HOARD_TEST_EXAMPLES=2000 exec "$dir/newest/bin/python" "${pytest[@]}"
fi

python=$dir/venv/bin/python
version=$(sed -n 's/.*"django>=\([0-9.]*\)".*/\1/p' pyproject.toml)
oldest=$dir/django-$version
[[ -d $oldest/django ]] || "$python" "${install[@]}" --no-deps --target "$oldest" "django==$version.*"
"$python" "${pytest[@]}" tests/django_queries
PYTHONPATH=$oldest HOARD_TEST_DRIVER=psycopg2 "$python" "${pytest[@]}" tests/django_queries

version=$(sed -n 's/.*"redis>=\([0-9.]*\)".*/\1/p' pyproject.toml)
oldest=$dir/redis-$version
[[ -d $oldest/redis ]] || "$python" "${install[@]}" --no-deps --target "$oldest" "redis==$version"
mkdir -p "$dir/no-hiredis"
echo 'raise ImportError' >"$dir/no-hiredis/hiredis.py"

# The other tests have the newest with hiredis. The package uses redis-py for URLs and for the errors of locks.
paths=("$oldest:$dir/no-hiredis")
if [[ ${level:-} == long ]]; then paths+=("$oldest" "$dir/no-hiredis"); fi
for PYTHONPATH in "${paths[@]}"; do
  export PYTHONPATH
  "$python" -c 'import redis; print("redis-py", redis.__version__, "hiredis:", redis.utils.HIREDIS_AVAILABLE)'
  "$python" "${pytest[@]}" tests/test_servers.py tests/test_django.py
done
